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

// EffectApplied implements local.Observer.
func (srv *Server) EffectApplied(group int, e *lockfsm.Effect) {
	if len(srv.served) > 0 {
		srv.groups[group].tellLocked(e)
	}
}

// EntryApplied implements local.Observer.
func (srv *Server) EntryApplied(group int) { srv.groups[group].blockers = nil }

// StateReplaced implements local.Observer.
func (srv *Server) StateReplaced(group int) {
	g := srv.groups[group]
	for _, s := range srv.served {
		if s.shown[group] {
			g.showLocked(s)
		}
	}
}

// LeaderChanged implements local.Observer.
func (srv *Server) LeaderChanged(group int) { srv.groups[group].tellLeaderLocked() }

// BroadcastOutage tells all clients who is missing now.
func (srv *Server) BroadcastOutage() {
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	srv.groups[0].tellLeaderLocked()
}

// SetSlow tells clients whether this replica is much slower than another. Those that can then go elsewhere.
func (srv *Server) SetSlow(slow bool) {
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	srv.slow = slow
	srv.groups[0].tellLeaderLocked()
}

// show is showLocked for a new link. Clients of a dead replica come at once, and the state machine's lock goes to whoever has waited
// longest. So one at a time asks for it, and an entry that renews others waits for one excerpt at most.
func (g *serverGroup) show(s *served) {
	g.srv.showing.Lock()
	defer g.srv.showing.Unlock()
	g.Machine.Update(func() {
		g.srv.Mu.Lock()
		defer g.srv.Mu.Unlock()
		g.showLocked(s)
	})
}

// showLocked shows a client what the state of the group has of it, or says that the client knows it all. From then on it is told
// what follows. The state machine's lock and Env.Mu are held.
func (g *serverGroup) showLocked(s *served) {
	state := g.Machine.ViewLocked()
	p := state.Registry().Process(s.id.Replica, s.id.Epoch)
	if p == nil {
		s.end(errForgotten)
		return
	}
	if p.Batch/sessions.Numbers != s.first/sessions.Numbers {
		s.end(errs.ErrTakenOver)
		return
	}
	s.batch[g.Index] = p.Batch
	s.usage.Recount(g.Index, state, p)
	var excerpt []byte // none if the client knows it all
	sum, recalls := state.Digest(p, s.hello.Level)
	known := !s.shown[g.Index] && g.Index < len(s.hello.Digests) && s.hello.Digests[g.Index] == sum
	if !known {
		excerpt, recalls = state.ClientSnapshot(s.id, s.hello.Level)
	}
	s.shown[g.Index] = true
	if _, limited := s.srv.role.leaseLimit(); known || limited { // a snapshot shows the renewal, but no limit
		g.tellLocked(&lockfsm.Effect{Kind: lockfsm.Renewed, Session: s.id, N: p.Renewal})
	}
	s.putLocked(outgoing{frame: protocol.GroupFrame(protocol.FrameSnapshot, g.Index, excerpt)})
	for i := range recalls {
		notice := protocol.NoticeOf(g.Index, &recalls[i])
		s.tellLocked(&notice)
	}
}

// tellLocked tells a client of an effect, if it has its link here. The state machine's lock and Env.Mu are held.
func (g *serverGroup) tellLocked(e *lockfsm.Effect) {
	s := g.srv.served[e.Session.Replica]
	if s == nil || !s.shown[g.Index] || s.id.Epoch != e.Session.Epoch {
		return
	}
	switch e.Kind {
	case lockfsm.TimerStarted, lockfsm.TimerStopped, lockfsm.Enrolled, lockfsm.Linked:
		return
	case lockfsm.ClientForgotten:
		s.end(errForgotten)
		return
	case lockfsm.Resumed:
		if e.N%sessions.Numbers != 0 { // else this incarnation gives up what it holds, and is told so
			s.end(errs.ErrTakenOver)
		}
		return
	case lockfsm.Renewed:
		s.renewals[g.Index].applied = e.N
	case lockfsm.Batch:
		if e.Cause != 0 {
			s.idleLocked()
		} else {
			s.batch[g.Index], s.idle = e.N, 0
		}
	}
	s.usage.Follow(g.Index, e)
	notice, held := protocol.NoticeOf(g.Index, e), (*locktype.HeldError)(nil)
	if e.Kind == lockfsm.Released || e.Kind == lockfsm.Lost || e.Kind == lockfsm.Left || e.Plain && s.caller.Replica {
		// The client knows it by the number, and the name may be good no longer than the effect. A replica that passes
		// a link on counts grants by their names.
		notice.Name = ""
	}
	if e.Kind == lockfsm.Renewed {
		if limit, limited := g.srv.role.leaseLimit(); limited {
			notice.Hold = uint64(limit / time.Millisecond)
		}
	}
	switch state := g.Machine.ViewLocked(); {
	case e.Kind == lockfsm.Granted && !e.Plain:
		if c := state.Claim(e.Session, e.Name, e.Hold); c != nil {
			notice.Slots = c.Slots
		}
	case e.Kind == lockfsm.Refused && e.Cause != lockfsm.CauseHeld && e.Cause != lockfsm.CauseMode && e.Cause != lockfsm.CauseLimit:
	case e.Kind == lockfsm.Refused, e.Kind == lockfsm.Queued:
		held = g.blockerLocked(state, e.Name)
		if e.Kind == lockfsm.Queued {
			own := *held
			own.Ahead-- // it is among those who wait
			held = &own
		}
	}
	if held == nil {
		s.tellLocked(&notice)
		return
	}
	kept := notice
	kept.Name, kept.Note = strings.Clone(notice.Name), strings.Clone(notice.Note)
	s.putLocked(outgoing{notice: &kept, held: held})
}

// blockerLocked returns who has a lock after an entry. It looks once for all whom the entry did not give it. Env.Mu is held.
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

// tellLeaderLocked tells all clients. Env.Mu is held.
func (g *serverGroup) tellLeaderLocked() {
	for _, s := range g.srv.served {
		s.putLocked(outgoing{frame: g.leaderFrameLocked()})
	}
}

func (g *serverGroup) leaderFrameLocked() []byte {
	leader, term := g.LeaderLocked()
	return protocol.JSONFrame(protocol.FrameLeader, protocol.LeaderNotice{
		Group: g.Index, Replica: leader, Term: term, Missing: g.srv.local.Manager.Outage(), Slow: g.srv.slow,
	})
}
