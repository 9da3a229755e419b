package session

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// errAnew ends the sessions of an incarnation that the cluster has forgotten.
var errAnew = fmt.Errorf("%w: the cluster has forgotten this client", errs.ErrSessionExpired)

// BeginIncarnation begins a new incarnation under the number that the cluster gave, since it has forgotten the former
// one: nothing of that is left there, and nothing that it said will be applied. first is as for CountFromLocked.
func (hr *RemoteManager) BeginIncarnation(client sessions.ID, first uint64) {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	for _, s := range hr.sessions {
		hr.endSessionLocked(s, errAnew)
		s.eachLocked(func(p *groupSession) { hr.forgetPartLocked(p, errAnew) })
	}
	for _, g := range hr.groups {
		g.calls.restart()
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
	hr.self = client
	hr.CountFromLocked(first)
}

// LoseAll ends every open session and every call, since the client has left its cluster.
func (hr *RemoteManager) LoseAll() {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	for _, s := range hr.sessions {
		if s.state == sessionOpen {
			hr.endSessionLocked(s, errAnew)
		}
	}
	for _, g := range hr.groups {
		g.calls.abandon()
	}
}

// CountFromLocked begins the numbers of an incarnation that can be resumed: see sessions.Numbers. For any other client, first
// is 0. Env.Mu is held.
func (hr *RemoteManager) CountFromLocked(first uint64) {
	if first == 0 {
		return
	}
	start := first - first%sessions.Numbers
	hr.lastSession, hr.lastHold = start, start
	for _, g := range hr.groups {
		g.proposer.last, g.calls.last = first, start
		g.heartbeat.last, g.heartbeat.acked = start+1, 0 // which the state may have already
	}
}

// inheritLocked makes what a former incarnation has left this client's own, as if it had asked for it and not heard of the grants
// yet. Env.Mu is held.
func (g *remoteGroup) inheritLocked(state lockfsm.View, p *sessions.Process) {
	hr := g.manager
	if !hr.resumable || g.inherited {
		return
	}
	g.inherited = true
	for own := range p.Sessions() {
		s := hr.sessions[own.ID.Seq]
		if s == nil {
			// Whether it was a RemoteClient session is not in the log. That is the case in which more care is needed.
			s = hr.newSessionLocked(own.ID.Seq, SessionOptions{TTL: own.TTL, Owner: own.Owner, MaxWaits: -1, Remote: true})
			s.former = true
		}
		part := s.partLocked(g.Group)
		part.batch = p.Batch
		state.Claims(own.ID, func(x *queue.Claim, name string) {
			name = strings.Clone(name)
			if c := part.claims.get(x.Seq); c != nil { // on several names, which come in order
				m := c.more.Load()
				r := AcquireArgs{Name: c.name, Names: append(m.names, name), Options: m.AcquireOptions}
				c.more.Store(newHoldMore(r))
				return
			}
			h := &Hold{claim{session: part, name: name, seq: x.Seq, batch: p.Batch, told: hr.newAnswer(), rule: hr.quotas.RuleOf(name, nil)}}
			if !x.Plain() {
				h.more.Store(newHoldMore(AcquireArgs{Name: name, Options: inheritedOptions(x)}))
			}
			h.to(claimSent)
			part.claims.add(&h.claim)
			if x.Terms != nil && x.Terms.MaxHold > 0 {
				hr.unsure = append(hr.unsure, h)
				return
			}
			hr.inherited = append(hr.inherited, h)
		})
		for c := range part.claims.all() {
			hr.quotas.Charge(c.ticket(), false)
		}
	}
}

// inheritedOptions are those that still matter to a holder.
func inheritedOptions(x *queue.Claim) AcquireOptions {
	o := OptionsOf(nil)
	o.Mode, o.Permits = x.Mode, int(x.Permits)
	if x.Queue() != nil {
		o.Limit = int(x.Queue().Limit())
	}
	if x.Terms != nil {
		o.MinHold, o.Delay = x.Terms.MinHold, x.Terms.Delay
	}
	return o
}

// TakeOver returns once nobody else can rely on what this client has inherited. A former incarnation that has not given it up
// relies on a session until S + trust at most, where S is the moment before it sent a renewal that was applied before
// this incarnation began. So a lease from now is enough, as it is for the leader. Until then, nothing that this
// client does may free a lock. See docs/design/clients.md.
func (hr *RemoteManager) TakeOver(ctx context.Context, relied bool) error {
	if err := hr.Ready(ctx); err != nil {
		return err
	}
	hr.Mu.Lock()
	var former []*Session
	wait := time.Duration(0)
	for _, s := range hr.sessions {
		former = append(former, s)
		if relied && s.claimsLocked() > 0 {
			wait = max(wait, sessions.Lease(s.ttl))
		}
	}
	hr.Mu.Unlock()
	if wait > 0 {
		hr.Log.Info("waiting until the former process with this identity cannot rely on its locks", "at_most", wait)
	}
	for until := hr.LeaseClock() + wait; hr.LeaseClock() < until && ctx.Err() == nil; {
		if !hr.Sleep(until-hr.LeaseClock(), ctx.Done()) {
			return hr.Err()
		}
	}
	for _, s := range former {
		select {
		case <-s.settled:
		case <-s.done:
		case <-hr.Ctx.Done():
			return hr.Err()
		case <-ctx.Done():
		}
	}
	if ctx.Err() != nil {
		why := errors.New("quorumlock: a former process with this identity may still rely on its locks")
		if wait > 0 {
			why = fmt.Errorf("%w for %v: give ctx more time, as each attempt waits anew", why, wait)
		}
		return errs.WithContext(why, ctx.Err())
	}
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	for _, s := range former {
		s.former = false
		hr.distrustLocked(s)
		switch {
		case s.state == sessionOver:
			hr.tellEndLocked(s)
		case s.claimsLocked() == 0:
			hr.endSessionLocked(s, errs.ErrSessionClosed)
		}
	}
	for _, h := range hr.unsure {
		_ = h.releaseLocked()
	}
	hr.inherited = slices.DeleteFunc(hr.inherited, func(h *Hold) bool { return h.over() != nil })
	return nil
}

// Resumed returns the holds that TakeOver has taken over.
func (hr *RemoteManager) Resumed() []*Hold { return slices.Clone(hr.inherited) }

// Detach ends all sessions for this process without telling the cluster, so that the next incarnation finds them. Waits end.
func (hr *RemoteManager) Detach(ctx context.Context) error {
	hr.Mu.Lock()
	for _, s := range hr.sessions {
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
	}
	hr.drainLocked(errs.ErrClosed, func(*Session) bool { return true })
	for _, g := range hr.groups {
		g.proposer.owe()
	}
	hr.Mu.Unlock()
	return hr.Flush(ctx) // what was released before is to be free
}
