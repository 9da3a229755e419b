package session

import (
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
)

// RetainedCounts are the lengths of a process's tables and queues, with the entries that are no longer wanted.
type RetainedCounts struct {
	Calls, Urgent, Asks, Acquires, GroupSessions, Claims int // of one group
	Sessions, Lingering                                  int // of the node
}

// ProbeClaims is the number of a node's claims of which anything is left.
func ProbeClaims(hr *Manager) (claims int) {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	for _, g := range hr.groups {
		for _, p := range g.sessions {
			claims += p.claims.len()
		}
	}
	return claims
}

// ProbeTrustedUntil is when a session's lease ends, by the trust clock.
func ProbeTrustedUntil(s *Session) time.Duration { return time.Duration(s.trusted.Load()) }

// ProbeRetained is what a node keeps in memory for its own callers.
func ProbeRetained(hr *Manager, group int) RetainedCounts {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	g := hr.groups[group]
	c := RetainedCounts{Calls: len(g.calls.under), Urgent: len(g.proposer.urgent), Asks: len(g.proposer.asks), Acquires: len(g.proposer.acquires),
		GroupSessions: len(g.sessions), Sessions: len(hr.sessions), Lingering: len(hr.kept.order)}
	for _, p := range g.sessions {
		c.Claims += p.claims.len()
	}
	return c
}

// ProbeFillAcquires fills the queue of unsent acquires of a hold's group to its limit, with entries that are never sent.
func ProbeFillAcquires(h *Hold) {
	g := h.session.g
	g.holder.Mu.Lock()
	defer g.holder.Mu.Unlock()
	for range maxPending {
		g.proposer.acquires = append(g.proposer.acquires, &claim{session: h.session})
	}
}

// ProbeFillCalls does the same to the queue of other calls, in group 0.
func ProbeFillCalls(hr *Manager) {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	for range maxPending {
		hr.groups[0].proposer.asks = append(hr.groups[0].proposer.asks, wire.Command{Op: wire.ClaimTick, Extras: &wire.Extras{Call: 1 << 60}})
	}
}

// ProbeOwnState is what a client has in a group: the sum that its next hello would carry, and a sorted description of its sessions
// and claims, as far as an excerpt can change them.
func ProbeOwnState(hr *Manager, group int) (known lockfsm.Digest, has []string) {
	g := hr.groups[group]
	known = g.Checksum()
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	for _, p := range g.sessions {
		has = append(has, fmt.Sprint(p.id, p.opened, p.state))
		for c := range p.claims.all() {
			mode := queue.Exclusive
			if m := c.more.Load(); m != nil {
				mode = m.Mode
			}
			has = append(has, fmt.Sprint(p.id, c.names(), c.seq, claimState(c.now.Load()), mode, c.token, c.batch))
		}
	}
	slices.Sort(has)
	return known, has
}
