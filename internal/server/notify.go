package server

import (
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// EffectApplied implements local.Observer. It forwards an effect of the state machine to the client that it concerns.
func (s *Server) EffectApplied(group int, e *lockfsm.Effect) {
	if len(s.conns) > 0 {
		s.groups[group].notifyLocked(e)
	}
}

// EntryApplied implements local.Observer. It drops the lock holders that were cached for the entry.
func (s *Server) EntryApplied(group int) { s.groups[group].blockers = nil }

// StateReplaced implements local.Observer. It sends the clients new snapshots after the group's state was replaced.
func (s *Server) StateReplaced(group int) {
	g := s.groups[group]
	for _, cc := range s.conns {
		if cc.snapshotSent[group] {
			g.sendSnapshotLocked(cc)
		}
	}
}

// LeaderChanged implements local.Observer. It announces the new leader to all clients.
func (s *Server) LeaderChanged(group int) { s.groups[group].broadcastLeaderLocked() }

// BroadcastOutage tells all clients which replicas are currently unreachable.
func (s *Server) BroadcastOutage() {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.groups[0].broadcastLeaderLocked()
}

// SetSlow notifies all clients whether this replica is much slower than another. If so, clients move away if they can.
func (s *Server) SetSlow(slow bool) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.slow = slow
	s.groups[0].broadcastLeaderLocked()
}

// sendSnapshot calls sendSnapshotLocked for a new connection. All clients of a dead replica reconnect at once, and the
// state machine's lock goes to the longest waiter. snapshotMu lets only one connection wait for that lock, so that an
// entry with renewals is delayed by at most one snapshot.
func (g *serverGroup) sendSnapshot(cc *clientConn) {
	g.srv.snapshotMu.Lock()
	defer g.srv.snapshotMu.Unlock()
	g.Machine.Update(func() {
		g.srv.Mu.Lock()
		defer g.srv.Mu.Unlock()
		g.sendSnapshotLocked(cc)
	})
}

// sendSnapshotLocked queues the client snapshot (the part of the group's state that concerns the client), or an empty
// one if the client is up to date. All later effects are forwarded to the client. The caller must hold the state
// machine's lock and Env.Mu.
func (g *serverGroup) sendSnapshotLocked(cc *clientConn) {
	state := g.Machine.ViewLocked()
	p := state.Registry().Process(cc.id.Replica, cc.id.Epoch)
	if p == nil {
		cc.cancel(errForgotten)
		return
	}
	if p.Batch/sessions.Numbers != cc.firstBatch/sessions.Numbers { // the quotient is the incarnation: a later process has resumed the client
		cc.cancel(errs.ErrTakenOver)
		return
	}
	cc.appliedBatch[g.Index] = p.Batch
	cc.usage.Recount(g.Index, state, p)
	var snapshot []byte                                // empty if the client is up to date
	digest, recalls := state.Digest(p, cc.hello.Level) // a recall asks the client to give up a cached lock
	upToDate := !cc.snapshotSent[g.Index] && g.Index < len(cc.hello.Digests) && cc.hello.Digests[g.Index] == digest
	if !upToDate {
		snapshot, recalls = state.ClientSnapshot(cc.id, cc.hello.Level)
	}
	cc.snapshotSent[g.Index] = true
	if _, limited := cc.srv.role.maxLease(); upToDate || limited { // only a notice can carry the maximum lease
		g.notifyLocked(&lockfsm.Effect{Kind: lockfsm.Renewed, Session: cc.id, N: p.Renewal})
	}
	cc.enqueueLocked(outboxItem{frame: protocol.GroupFrame(protocol.FrameSnapshot, g.Index, snapshot)})
	for i := range recalls {
		notice := protocol.NoticeOf(g.Index, &recalls[i])
		cc.enqueueNoticeLocked(&notice)
	}
}

// notifyLocked queues a notice of an effect for its client, if that client is connected to this server. The caller must
// hold the state machine's lock and Env.Mu.
func (g *serverGroup) notifyLocked(e *lockfsm.Effect) {
	cc := g.srv.conns[e.Session.Replica]
	if cc == nil || !cc.snapshotSent[g.Index] || cc.id.Epoch != e.Session.Epoch {
		return
	}
	switch e.Kind {
	case lockfsm.TimerStarted, lockfsm.TimerStopped, lockfsm.Enrolled, lockfsm.Linked:
		return
	case lockfsm.ClientForgotten:
		cc.cancel(errForgotten)
		return
	case lockfsm.Resumed:
		if e.N%sessions.Numbers != 0 { // otherwise this process is detaching, and gets a response to that query
			cc.cancel(errs.ErrTakenOver)
		}
		return
	case lockfsm.Renewed:
		cc.renewals[g.Index].applied = e.N
	case lockfsm.Batch:
		if e.Cause != 0 {
			cc.countNoopBatchLocked()
		} else {
			cc.appliedBatch[g.Index], cc.noopBatches = e.N, 0
		}
	}
	cc.usage.ApplyEffect(g.Index, e)
	notice, held := protocol.NoticeOf(g.Index, e), (*locktype.HeldError)(nil)
	if e.Kind == lockfsm.Released || e.Kind == lockfsm.Lost || e.Kind == lockfsm.Dequeued || e.Plain && cc.caller.Replica {
		// Omit the name: the client identifies the request by its number, and the name may not outlive the effect. A
		// plain grant (exclusive, without options) omits it only if the client is itself a replica, since a replica
		// that relays for another client counts grants by name.
		notice.Name = ""
	}
	if e.Kind == lockfsm.Renewed {
		if lease, limited := g.srv.role.maxLease(); limited {
			notice.RequestSeq = uint64(lease / time.Millisecond) // a renewal has no request number, so the field carries the lease
		}
	}
	switch state := g.Machine.ViewLocked(); {
	case e.Kind == lockfsm.Granted && !e.Plain:
		if c := state.Claim(e.Session, e.Name, e.RequestSeq); c != nil {
			notice.PermitIndexes = c.Slots
		}
	case e.Kind == lockfsm.Refused && e.Cause != lockfsm.CauseHeld && e.Cause != lockfsm.CauseMode && e.Cause != lockfsm.CauseLimit:
	case e.Kind == lockfsm.Refused, e.Kind == lockfsm.Queued:
		held = g.blockerLocked(state, e.Name)
		if e.Kind == lockfsm.Queued {
			own := *held
			own.Ahead-- // do not count the request itself
			held = &own
		}
	}
	if held == nil {
		cc.enqueueNoticeLocked(&notice)
		return
	}
	cloned := notice
	cloned.Name, cloned.Note = strings.Clone(notice.Name), strings.Clone(notice.Note)
	cc.enqueueLocked(outboxItem{notice: &cloned, held: held})
}

// blockerLocked describes the holders of a lock after the current entry. The result is cached for all requests that the
// entry did not grant. The caller must hold Env.Mu.
func (g *serverGroup) blockerLocked(state lockfsm.View, name string) *locktype.HeldError {
	held := g.blockers[name]
	if held == nil {
		held = machine.HeldError(state, name, protocol.MaxHoldersReported)
		if l := state.Queue(name); l != nil {
			held.Mode = machine.ModeOf(l)
		}
		if g.blockers == nil {
			g.blockers = make(map[string]*locktype.HeldError)
		}
		g.blockers[held.Name] = held
	}
	return held
}

// broadcastLeaderLocked sends the group's leader and this replica's health to all clients. The caller must hold Env.Mu.
func (g *serverGroup) broadcastLeaderLocked() {
	for _, cc := range g.srv.conns {
		cc.enqueueLocked(outboxItem{frame: g.leaderFrameLocked()})
	}
}

func (g *serverGroup) leaderFrameLocked() []byte {
	leader, term := g.LeaderLocked()
	return protocol.JSONFrame(protocol.FrameLeader, protocol.LeaderNotice{
		Group: g.Index, Replica: leader, Term: term, Missing: g.srv.local.Manager.Outage(), Slow: g.srv.slow,
	})
}
