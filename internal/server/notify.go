package server

import (
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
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

// EntryApplied implements local.Observer. It clears the cache of heldErrorLocked, which is valid for one entry.
func (s *Server) EntryApplied(group int) { s.groups[group].heldErrors = nil }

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
func (s *Server) LeaderChanged(group int) { s.groups[group].broadcastStatusLocked() }

// BroadcastOutage tells all clients about the current outage (loss of quorum), and which replicas are unreachable.
func (s *Server) BroadcastOutage() {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.groups[0].broadcastStatusLocked()
}

// sendSnapshot calls sendSnapshotLocked for a new connection. All clients of a dead replica reconnect at once, and the
// state machine's lock goes to the longest waiter. snapshotMu lets only one connection wait for that lock, so that a
// log entry with lease renewals, which are urgent, is delayed by at most one snapshot.
func (g *serverGroup) sendSnapshot(cc *clientConn) {
	g.srv.snapshotMu.Lock()
	defer g.srv.snapshotMu.Unlock()
	g.Machine.Update(func() { // Update is called only for its write lock
		g.srv.Mu.Lock()
		defer g.srv.Mu.Unlock()
		g.sendSnapshotLocked(cc)
	})
}

// sendSnapshotLocked queues the client snapshot (the part of the group's state that concerns the client), or an empty
// one if the client is up to date. All later effects are forwarded to the client. The caller must hold the state
// machine's lock and srv.Mu.
func (g *serverGroup) sendSnapshotLocked(cc *clientConn) {
	state := g.Machine.ViewLocked()
	p := state.Registry().Process(cc.id.Replica, cc.id.Epoch) // in a client's ID, Replica holds the client number
	if p == nil {
		cc.cancel(errClientExpired)
		return
	}
	// A client is a registered identity that can outlive its process: a restarted process can resume that identity and
	// take over the sessions. Each such incarnation numbers its command batches from its own range.
	if p.Batch/sessions.Numbers != cc.firstBatch/sessions.Numbers { // a later incarnation has started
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
		// These precede the snapshot, from which the client would infer that the calls have lost. A client sends no
		// bundles, so it has the results of all earlier batches.
		for _, e := range state.RecentWins(p, limits.MaxInflightBatches) {
			cc.enqueueNoticeLocked(new(protocol.NoticeOf(g.Index, &e)))
		}
	}
	cc.snapshotSent[g.Index] = true
	// Repeat the notice of the last renewal in two cases. An empty snapshot lacks the renewal's number. And if the
	// backend caps leases, only a renewal notice carries the cap.
	if _, leaseCapped := cc.srv.backend.maxLease(); upToDate || leaseCapped {
		g.notifyLocked(&lockfsm.Effect{Kind: lockfsm.Renewed, Session: cc.id, N: p.Renewal})
	}
	cc.enqueueLocked(outboxItem{frame: protocol.GroupFrame(protocol.FrameSnapshot, g.Index, snapshot)})
	for i := range recalls {
		notice := protocol.NoticeOf(g.Index, &recalls[i])
		cc.enqueueNoticeLocked(&notice)
	}
}

// notifyLocked queues a notice of an effect for its client, if that client is connected to this server. The caller must
// hold the state machine's lock and srv.Mu.
func (g *serverGroup) notifyLocked(e *lockfsm.Effect) {
	cc := g.srv.conns[e.Session.Replica]
	if cc == nil || !cc.snapshotSent[g.Index] || cc.id.Epoch != e.Session.Epoch {
		return
	}
	switch e.Kind {
	case lockfsm.TimerStarted, lockfsm.TimerStopped, lockfsm.ClientRegistered, lockfsm.ClientConnected: // timers, registration and routing concern only replicas
		return
	case lockfsm.ClientForgotten:
		cc.cancel(errClientExpired)
		return
	case lockfsm.Resumed: // e.N is where the client's batch numbers continue
		// A process that takes over the sessions always starts at a nonzero offset in its range of numbers. An offset
		// of 0 means that this client has asked to detach, which leaves its sessions open for a later process. It then
		// still needs the connection for the response.
		if detached := e.N%sessions.Numbers == 0; !detached {
			cc.cancel(errs.ErrTakenOver)
		}
		return
	case lockfsm.Renewed: // e.N is the number of the renewal
		cc.renewalProgress[g.Index].applied = e.N
	case lockfsm.BatchApplied: // e.N is the number of the batch
		if skipped := e.Cause != 0; skipped {
			cc.countNoopBatchLocked()
		} else {
			cc.appliedBatch[g.Index], cc.noopBatches = e.N, 0
		}
	}
	cc.usage.ApplyEffect(g.Index, e)
	notice, held := protocol.NoticeOf(g.Index, e), (*locktype.HeldError)(nil)
	if e.Kind == lockfsm.Released || e.Kind == lockfsm.Lost || e.Kind == lockfsm.Dequeued || e.Plain && cc.caller.Replica {
		// Omit the name: the client identifies the request by its number, and e.Name might be valid only during this
		// call. A plain grant (exclusive, without options) omits the name only if the lock was requested by a replica's
		// own process. For any other client, a second replica may be relaying this connection. That replica reads the
		// notices, and needs the name to count the grant toward quotas.
		notice.Name = ""
	}
	if e.Kind == lockfsm.BatchApplied && (!cc.caller.Replica || cc.caller.Instance) { // a replica has no admission control
		protocol.SetQueueingDelay(&notice, cc.backlogDelay+g.srv.Scheduling.QueueingDelay())
	}
	if e.Kind == lockfsm.Renewed {
		if lease, leaseCapped := g.srv.backend.maxLease(); leaseCapped {
			maxLeaseMillis := uint64(lease / time.Millisecond)
			notice.RequestSeq = maxLeaseMillis // a renewal has no request number, so it reuses the field
		} else {
			protocol.SetReplicaLoad(&notice, protocol.ReplicaLoad{
				IsStarved: g.srv.Scheduling.Slack(1 /* wakeup */) > 0,
				IsCrowded: g.Machine.ViewLocked().CountClients() >= protocol.CrowdSize,
			})
		}
	}
	switch state := g.Machine.ViewLocked(); {
	case e.Kind == lockfsm.Granted && !e.Plain:
		if request := state.Claim(e.Session, e.Name, e.RequestSeq); request != nil {
			notice.PermitIndexes = request.Slots // the semaphore permits that it holds
		}
	case e.Kind == lockfsm.Refused && e.Cause != lockfsm.CauseHeld && e.Cause != lockfsm.CauseModeConflict && e.Cause != lockfsm.CauseLimitMismatch:
		// The request was not rejected because of the lock's holders, so the notice does not describe them.
	case e.Kind == lockfsm.Refused, e.Kind == lockfsm.Queued:
		held = g.heldErrorLocked(state, e.Name)
		if e.Kind == lockfsm.Queued {
			adjusted := *held
			adjusted.Ahead-- // do not count the request itself
			held = &adjusted
		}
	}
	if held == nil {
		cc.enqueueNoticeLocked(&notice)
		return
	}
	cloned := notice
	cloned.Name, cloned.Note = strings.Clone(notice.Name), strings.Clone(notice.Note)
	cc.enqueueLocked(outboxItem{conflictNotice: &cloned, conflictErr: held})
}

// heldErrorLocked describes the holders of a lock after the current entry. The result is cached for all requests that
// the entry did not grant. The caller must hold srv.Mu.
func (g *serverGroup) heldErrorLocked(state lockfsm.View, name string) *locktype.HeldError {
	held := g.heldErrors[name]
	if held == nil {
		held = machine.HeldError(state, name, protocol.MaxHoldersReported)
		if l := state.Queue(name); l != nil {
			held.Mode = machine.ModeOf(l)
		}
		if g.heldErrors == nil {
			g.heldErrors = make(map[string]*locktype.HeldError)
		}
		g.heldErrors[held.Name] = held
	}
	return held
}

// broadcastStatusLocked sends all clients the group's leader, and reports any outage and whether this replica is slow.
// The caller must hold srv.Mu.
func (g *serverGroup) broadcastStatusLocked() {
	for _, cc := range g.srv.conns {
		cc.enqueueLocked(outboxItem{frame: g.statusFrameLocked(cc)})
	}
}

func (g *serverGroup) statusFrameLocked(cc *clientConn) []byte {
	return protocol.JSONFrame(protocol.FrameLeader, g.statusLocked(cc))
}

func (g *serverGroup) statusLocked(cc *clientConn) protocol.LeaderNotice {
	leader, term := g.LeaderLocked()
	return protocol.LeaderNotice{
		Group: g.Index, Replica: leader, Term: term, Outage: g.srv.local.Manager.OutageSummary(), Slow: cc.isAskedToMove,
	}
}
