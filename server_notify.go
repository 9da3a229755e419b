package quorumlock

import (
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// effectApplied implements local.Observer.
func (n *server) effectApplied(group int, e *lockfsm.Effect) {
	g := n.groups[group]
	if group == 0 { // which knows all clients
		g.noteRouteLocked(e)
	}
	if len(n.served) > 0 {
		g.tellLocked(e)
	}
	if len(n.hosted) > 0 {
		g.tellHostedLocked(e)
	}
}

// entryApplied implements local.Observer.
func (n *server) entryApplied(group int) { n.groups[group].blockers = nil }

// stateReplaced implements local.Observer.
func (n *server) stateReplaced(group int) {
	g := n.groups[group]
	for _, s := range n.served {
		if s.shown[group] {
			g.showLocked(s)
		}
	}
	for client := range n.hosted {
		g.recountHostedLocked(client)
	}
}

// leaderChanged implements local.Observer.
func (n *server) leaderChanged(group int) { n.groups[group].tellLeaderLocked() }

// tellOutage tells all clients who is missing now.
func (n *server) tellOutage() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.groups[0].tellLeaderLocked()
}

// show is showLocked for a new link. Clients of a dead replica come at once, and the state machine's lock goes to whoever has waited
// longest. So one at a time asks for it, and an entry that renews others waits for one excerpt at most.
func (g *serverGroup) show(s *served) {
	g.n.showing.Lock()
	defer g.n.showing.Unlock()
	g.fsm.change(func() {
		g.n.mu.Lock()
		defer g.n.mu.Unlock()
		g.showLocked(s)
	})
}

// showLocked shows a client what the state of the group has of it, or says that the client knows it all. From then on it is told
// what follows. The state machine's lock and n.mu are held.
func (g *serverGroup) showLocked(s *served) {
	state := g.fsm.viewLocked()
	p := state.Registry().Process(s.id.Replica, s.id.Epoch)
	if p == nil {
		s.end(errForgotten)
		return
	}
	if p.Batch/sessions.Numbers != s.first/sessions.Numbers {
		s.end(ErrTakenOver)
		return
	}
	s.batch[g.index] = p.Batch
	s.tally.recount(g.index, state, p)
	var excerpt []byte // none if the client knows it all
	sum, recalls := state.Sum(p, s.hello.Level)
	known := !s.shown[g.index] && g.index < len(s.hello.Known) && s.hello.Known[g.index] == sum
	if !known {
		excerpt, recalls = state.Excerpt(s.id, s.hello.Level)
	}
	s.shown[g.index] = true
	if known || s.n.cfg.slot != nil {
		g.tellLocked(&lockfsm.Effect{Kind: lockfsm.Renewed, Session: s.id, N: p.Renewal})
	}
	s.putLocked(outgoing{frame: groupFrame(frameState, g.index, excerpt)})
	for i := range recalls {
		notice := noticeOf(g.index, &recalls[i])
		s.tellLocked(&notice)
	}
}

// tellLocked tells a client of an effect, if it has its link here. The state machine's lock and n.mu are held.
func (g *serverGroup) tellLocked(e *lockfsm.Effect) {
	s := g.n.served[e.Session.Replica]
	if s == nil || !s.shown[g.index] || s.id.Epoch != e.Session.Epoch {
		return
	}
	switch e.Kind {
	case lockfsm.Timed, lockfsm.Untimed, lockfsm.Enrolled, lockfsm.Linked:
		return
	case lockfsm.Dropped:
		s.end(errForgotten)
		return
	case lockfsm.Resumed:
		if e.N%sessions.Numbers != 0 { // else this incarnation gives up what it holds, and is told so
			s.end(ErrTakenOver)
		}
		return
	case lockfsm.Renewed:
		s.renewals[g.index].applied = e.N
	case lockfsm.Batch:
		if e.Cause != 0 {
			s.idleLocked()
		} else {
			s.batch[g.index], s.idle = e.N, 0
		}
	}
	s.tally.follow(g.index, e)
	notice, held := noticeOf(g.index, e), (*HeldError)(nil)
	if e.Kind == lockfsm.Released || e.Kind == lockfsm.Lost || e.Kind == lockfsm.Left || e.Plain && s.caller.Replica {
		// The client knows it by the number, and the name may be good no longer than the effect. A replica that passes
		// a link on counts grants by their names.
		notice.Name = ""
	}
	if own := g.n.cfg.slot; own != nil && e.Kind == lockfsm.Renewed {
		notice.Hold = uint64(max(own.left(), 0) / time.Millisecond)
	}
	switch state := g.fsm.viewLocked(); {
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

// blockerLocked returns who has a lock after an entry. It looks once for all whom the entry did not give it. n.mu is held.
func (g *serverGroup) blockerLocked(state lockfsm.View, name string) *HeldError {
	held := g.blockers[name]
	if held == nil {
		held = heldError(state, nil, name)
		if l := state.Queue(name); l != nil {
			held.Mode = modeOf(l)
		}
		held.Holders = slices.Clone(held.Holders[:min(len(held.Holders), maxTold)])
		if g.blockers == nil {
			g.blockers = make(map[string]*HeldError)
		}
		g.blockers[held.Name] = held
	}
	return held
}

// tellLeaderLocked tells all clients. n.mu is held.
func (g *serverGroup) tellLeaderLocked() {
	for _, s := range g.n.served {
		s.putLocked(outgoing{frame: g.leaderFrameLocked()})
	}
}

func (g *serverGroup) leaderFrameLocked() []byte {
	leader, term := g.leaderLocked()
	return jsonFrame(frameLeader, leaderNotice{Group: g.index, Replica: leader, Term: term, Missing: g.n.local.holder.missing()})
}
