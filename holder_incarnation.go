package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// errAnew ends the sessions of an incarnation that the cluster has forgotten.
var errAnew = fmt.Errorf("%w: the cluster has forgotten this client", ErrSessionExpired)

// beginAnew begins a new incarnation under the number that the cluster gave, since it has forgotten the former
// one: nothing of that is left there, and nothing that it said will be applied. first is as for countFromLocked.
func (n *holder) beginAnew(client sessions.ID, first uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range n.sessions {
		n.endSessionLocked(s, errAnew)
		s.eachLocked(func(p *groupSession) { n.forgetPartLocked(p, errAnew) })
	}
	for _, g := range n.groups {
		for number := range g.calls.under {
			g.calls.answer(number, reply{why: lockfsm.CauseExpired})
		}
		s := &g.proposer
		for number := range s.sent {
			s.settle(number)
		}
		s.spare = nil // nobody knows whether it was sent
		s.urgent, s.asks, s.acquires, s.idleAsks, s.idleAcquires, s.last = nil, nil, nil, 0, 0, 0
		s.applied, s.packed = s.said, s.said
		if s.progress != nil {
			close(s.progress)
			s.progress = nil
		}
	}
	n.self = client
	n.countFromLocked(first)
}

// loseAll ends every open session, since the client has left its cluster.
func (n *holder) loseAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range n.sessions {
		if s.state == sessionOpen {
			n.endSessionLocked(s, errAnew)
		}
	}
}

// countFromLocked begins the numbers of an incarnation that can be resumed: see sessions.Numbers. For any other client, first
// is 0. n.mu is held.
func (n *holder) countFromLocked(first uint64) {
	if first == 0 {
		return
	}
	start := first - first%sessions.Numbers
	n.lastSession, n.lastHold = start, start
	for _, g := range n.groups {
		g.proposer.last, g.calls.last = first, start
		g.heartbeat.last, g.heartbeat.acked = start+1, 0 // which the state may have already
	}
}

// inheritLocked makes what a former incarnation has left this client's own, as if it had asked for it and not heard of the grants
// yet. n.mu is held.
func (g *group) inheritLocked(state lockfsm.View, p *sessions.Process) {
	n := g.n
	if !n.cfg.resumable || g.inherited {
		return
	}
	g.inherited = true
	for own := range p.Sessions() {
		s := n.sessions[own.ID.Seq]
		if s == nil {
			// Whether it was a RemoteClient session is not in the log. That is the case in which more care is needed.
			s = n.newSessionLocked(own.ID.Seq, sessionOptions{ttl: own.TTL, owner: own.Owner, maxWaits: -1, remote: true})
			s.former = true
		}
		part := s.partLocked(g)
		part.batch = p.Batch
		state.Claims(own.ID, func(x *queue.Claim, name string) {
			name = strings.Clone(name)
			if c := part.claims.get(x.Seq); c != nil { // on several names, which come in order
				m := c.more.Load()
				r := request{name: c.name, names: append(m.names, name), options: m.acquireOptions}
				c.more.Store(newHoldMore(r))
				return
			}
			h := &Hold{claim{session: part, name: name, seq: x.Seq, batch: p.Batch, told: n.newAnswer(), rule: n.quotas.ruleOf(name, nil)}}
			if !x.Plain() {
				h.more.Store(newHoldMore(request{name: name, options: inheritedOptions(x)}))
			}
			h.to(claimSent)
			part.claims.add(&h.claim)
			if x.Terms != nil && x.Terms.MaxHold > 0 {
				n.unsure = append(n.unsure, h)
				return
			}
			n.inherited = append(n.inherited, h)
		})
		for c := range part.claims.all() {
			n.quotas.charge(c.ticket(), false)
		}
	}
}

// inheritedOptions are those that still matter to a holder.
func inheritedOptions(x *queue.Claim) acquireOptions {
	o := optionsOf(nil)
	o.mode, o.permits = x.Mode, int(x.Permits)
	if x.Queue() != nil {
		o.limit = int(x.Queue().Limit())
	}
	if x.Terms != nil {
		o.minHold, o.delay = x.Terms.MinHold, x.Terms.Delay
	}
	return o
}

// takeOver returns once nobody else can rely on what this client has inherited. A former incarnation that has not given it up
// relies on a session until S + trust at most, where S is the moment before it sent a renewal that was applied before
// this incarnation began. So a lease from now is enough, as it is for the leader. Until then, nothing that this
// client does may free a lock. See docs/design/clients.md.
func (n *holder) takeOver(ctx context.Context, relied bool) error {
	if err := n.Ready(ctx); err != nil {
		return err
	}
	n.mu.Lock()
	var former []*Session
	wait := time.Duration(0)
	for _, s := range n.sessions {
		former = append(former, s)
		if relied && s.claimsLocked() > 0 {
			wait = max(wait, sessions.Lease(s.ttl))
		}
	}
	n.mu.Unlock()
	if wait > 0 {
		n.log.Info("waiting until the former process with this identity cannot rely on its locks", "at_most", wait)
	}
	for until := n.trust() + wait; n.trust() < until && ctx.Err() == nil; {
		if !n.later(until-n.trust(), ctx.Done()) {
			return n.err()
		}
	}
	for _, s := range former {
		select {
		case <-s.settled:
		case <-s.done:
		case <-n.ctx.Done():
			return n.err()
		case <-ctx.Done():
		}
	}
	if ctx.Err() != nil {
		why := errors.New("quorumlock: a former process with this identity may still rely on its locks")
		if wait > 0 {
			why = fmt.Errorf("%w for %v: give ctx more time, as each attempt waits anew", why, wait)
		}
		return withCtx(why, ctx.Err())
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range former {
		s.former = false
		n.distrustLocked(s)
		switch {
		case s.state == sessionOver:
			n.tellEndLocked(s)
		case s.claimsLocked() == 0:
			n.endSessionLocked(s, ErrSessionClosed)
		}
	}
	for _, h := range n.unsure {
		_ = h.releaseLocked()
	}
	n.inherited = slices.DeleteFunc(n.inherited, func(h *Hold) bool { return h.over() != nil })
	return nil
}

// resumed returns the holds that takeOver has taken over.
func (n *holder) resumed() []*Hold { return slices.Clone(n.inherited) }

// detach ends all sessions for this process without telling the cluster, so that the next incarnation finds them. Waits end.
func (n *holder) detach(ctx context.Context) error {
	n.mu.Lock()
	n.draining = true
	for _, s := range n.sessions {
		if s.state == sessionOver {
			continue
		}
		s.eachLocked(func(p *groupSession) {
			for c := range p.claims.all() {
				if c.unanswered() {
					c.sayLocked(wire.Cancel)
				}
			}
		})
		s.former = true // so its end is not told
		n.endSessionLocked(s, ErrClosed)
	}
	for _, g := range n.groups {
		g.proposer.owe()
	}
	n.mu.Unlock()
	return n.settleDebts(ctx) // what was released before is to be free
}
