package quorumlock

import (
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/queue"
)

// This file shows the tests in other packages what the API hides. Nothing else calls it.

// retainedCounts are the lengths of a process's tables and queues, with the entries that are no longer wanted.
type retainedCounts struct {
	Calls, Urgent, Asks, Acquires, GroupSessions, Claims int // of one group
	Sessions, Lingering                                  int // of the node
}

// probeClaims is the number of a node's claims of which anything is left.
func probeClaims(n *holder) (claims int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, g := range n.groups {
		for _, p := range g.sessions {
			claims += p.claims.len()
		}
	}
	return claims
}

// probeTrustedUntil is when a session's lease ends, by the trust clock.
func probeTrustedUntil(s *Session) time.Duration { return time.Duration(s.trusted.Load()) }

// probeRetained is what a node keeps in memory for its own callers.
func probeRetained(n *holder, group int) retainedCounts {
	n.mu.Lock()
	defer n.mu.Unlock()
	g := n.groups[group]
	c := retainedCounts{Calls: len(g.calls.under), Urgent: len(g.proposer.urgent), Asks: len(g.proposer.asks), Acquires: len(g.proposer.acquires),
		GroupSessions: len(g.sessions), Sessions: len(n.sessions), Lingering: len(n.kept.order)}
	for _, p := range g.sessions {
		c.Claims += p.claims.len()
	}
	return c
}

// probeFillAcquires fills the queue of unsent acquires of a hold's group to its limit, with entries that are never sent.
func probeFillAcquires(h *Hold) {
	g := h.session.g
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	for range maxPending {
		g.proposer.acquires = append(g.proposer.acquires, &claim{session: h.session})
	}
}

// probeFillCalls does the same to the queue of other calls, in group 0.
func probeFillCalls(n *holder) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for range maxPending {
		n.groups[0].proposer.asks = append(n.groups[0].proposer.asks, wire.Command{Op: wire.Claim, More: &wire.More{Call: 1 << 60}})
	}
}

// probeOwnState is what a client has in a group: the sum that its next hello would carry, and a sorted description of its sessions
// and claims, as far as an excerpt can change them.
func probeOwnState(n *holder, group int) (known lockfsm.Sum, has []string) {
	g := n.groups[group]
	known = g.known()
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range g.sessions {
		has = append(has, fmt.Sprint(p.id, p.opened, p.state))
		for c := range p.claims.all() {
			mode := queue.Exclusive
			if m := c.more.Load(); m != nil {
				mode = m.mode
			}
			has = append(has, fmt.Sprint(p.id, c.names(), c.seq, claimState(c.now.Load()), mode, c.token, c.batch))
		}
	}
	slices.Sort(has)
	return known, has
}

// probeMiscounted tells in which quota more or less is counted than there is: the claims of all sessions, those that the
// cluster has still to end too.
func probeMiscounted(n *holder) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	var all []liveSession
	for _, s := range n.sessions {
		own := liveSession{id: s.id, account: s.quota}
		s.eachLocked(func(p *groupSession) {
			for c := range p.claims.all() {
				// A lock that lay idle counts until it is given back, and not until it is free.
				if c.state() != claimReleasing || c.rule != 0 || len(c.names()) > 1 {
					own.names = append(own.names, c.names()...)
					if c.wait && !c.granted() {
						own.waiting = append(own.waiting, c.names()...)
					}
				}
			}
		})
		all = append(all, own)
	}
	return probeRecount(n.quotas, all)
}
