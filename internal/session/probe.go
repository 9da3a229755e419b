package session

import (
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
)

// Only tests use this file. It is not a test file, because nodetest and internal/testing/simtest are other packages.

// RetainedCounts are the lengths of a process's tables and queues, with the entries that are no longer wanted.
type RetainedCounts struct {
	Calls, Urgent, QueuedCalls, Acquires, GroupSessions, Requests int // of one group
	Sessions, Lingering                                           int // of the node
}

// ProbeRequests is the number of a node's lock requests of which anything is left.
func ProbeRequests(m *Manager) (claims int) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	for _, g := range m.groups {
		for _, p := range g.sessions {
			claims += p.requests.len()
		}
	}
	return claims
}

// ProbeLeaseExpiry is when a session's lease ends, by the lease clock.
func ProbeLeaseExpiry(s *Session) time.Duration { return time.Duration(s.leaseExpiry.Load()) }

// ProbeRetained is what a node keeps in memory for its own callers.
func ProbeRetained(m *Manager, group int) RetainedCounts {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	g := m.groups[group]
	c := RetainedCounts{Calls: len(g.calls.pending), Urgent: len(g.proposer.urgent), QueuedCalls: len(g.proposer.calls), Acquires: len(g.proposer.acquires),
		GroupSessions: len(g.sessions), Sessions: len(m.sessions), Lingering: len(m.cache.lru)}
	for _, p := range g.sessions {
		c.Requests += p.requests.len()
	}
	return c
}

// ProbeFillAcquires fills the queue of unsent acquires of a hold's group to its limit, with entries that are never sent.
func ProbeFillAcquires(h *Hold) {
	g := h.session.group
	g.manager.Mu.Lock()
	defer g.manager.Mu.Unlock()
	for range maxPending {
		g.proposer.acquires = append(g.proposer.acquires, &lockRequest{session: h.session})
	}
}

// ProbeFillCalls does the same to the queue of other calls, in group 0.
func ProbeFillCalls(m *Manager) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	for range maxPending {
		m.groups[0].proposer.calls = append(m.groups[0].proposer.calls, wire.Command{Op: wire.ClaimTick, Extras: &wire.Extras{CallID: 1 << 60}})
	}
}

// ProbeOwnState is what a client has in a group: the sum that its next hello would carry, and a sorted description of its sessions
// and claims, as far as a client snapshot can change them.
func ProbeOwnState(m *Manager, group int) (known lockfsm.Digest, has []string) {
	g := m.groups[group]
	known = g.Digest()
	m.Mu.Lock()
	defer m.Mu.Unlock()
	for _, p := range g.sessions {
		has = append(has, fmt.Sprint(p.id, p.openedInGroup, p.state))
		for c := range p.requests.all() {
			mode := queue.Exclusive
			if d := c.details.Load(); d != nil {
				mode = d.Mode
			}
			has = append(has, fmt.Sprint(p.id, c.names(), c.seq, requestState(c.rawState.Load()), mode, c.token, c.batch))
		}
	}
	slices.Sort(has)
	return known, has
}

// CheckQuotasForTest returns a description of a quota that is miscounted or exceeded, or "" if there is none. It
// recounts the usage from the lock requests of all sessions, including sessions that the cluster has yet to end.
func CheckQuotasForTest(m *Manager) string {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	var all []quota.ExpectedUsage
	for _, s := range m.sessions {
		expected := quota.ExpectedUsage{ID: s.id, Account: s.quota}
		s.forEachGroupLocked(func(gs *groupSession) {
			for req := range gs.requests.all() {
				// Count every request except one kind. This process may keep a lock cached after the application has
				// unlocked it. When the process later returns the lock to the cluster, a placeholder request waits for
				// the confirmation, and counts against no quota. A placeholder is in state requestReleasing, has no
				// quotaRule, and has one name.
				if req.state() != requestReleasing || req.quotaRule != 0 || len(req.names()) > 1 {
					expected.Names = append(expected.Names, req.names()...)
					if req.mayWait && !req.wasGranted() {
						expected.Waiting = append(expected.Waiting, req.names()...)
					}
				}
			}
		})
		all = append(all, expected)
	}
	return quota.RecountForTest(m.quotas, all)
}
