package fast

import (
	"cmp"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock/internal/client"
	"github.com/quorumlock/quorumlock/internal/pkg/topk"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/locktype"
)

// clientStats sums the counters of a process's slot clients, both open and closed. A slot is a shard of the fast tier,
// which grants locks from memory without replicating them. The process has one client for each slot that it uses.
type clientStats struct {
	mu           sync.Mutex // acquired with no other lock held, and before any lock of a client
	clients      map[*client.SlotClient]struct{}
	closedTotals locktype.Stats // totals of the closed clients
}

// register adds a client. Statistics are collected only on demand, so it enables them in the client if parent, the
// node's own session manager, already collects them.
func (cs *clientStats) register(c *client.SlotClient, parent *session.Manager) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.clients == nil {
		cs.clients = make(map[*client.SlotClient]struct{})
	}
	cs.clients[c] = struct{}{}
	if parent.StatsEnabled() {
		c.Manager.Stats() // called for its side effect: the first call starts the counting
	}
}

// unregister removes a closed client and keeps its totals.
func (cs *clientStats) unregister(c *client.SlotClient) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	delete(cs.clients, c)
	addSlotStats(&cs.closedTotals, c.Manager.Stats())
}

// AddStats adds the counters of the slot clients to s.
func (t *Tier) AddStats(s *locktype.Stats) {
	cs := &t.stats
	cs.mu.Lock()
	defer cs.mu.Unlock()
	addSlotStats(s, cs.closedTotals)
	for c := range cs.clients {
		stats := c.Manager.Stats()
		addSlotStats(s, stats)
		s.Busiest = append(s.Busiest, stats.Busiest...)
	}
	slices.SortStableFunc(s.Busiest, func(a, b locktype.NameCount) int { return cmp.Compare(b.Calls, a.Calls) })
	s.Busiest = s.Busiest[:min(len(s.Busiest), topk.MaxNames)]
}

// addSlotStats adds the counters of one slot to s.
func addSlotStats(s *locktype.Stats, slot locktype.Stats) {
	s.Grants, s.FastGrants = s.Grants+slot.Grants, s.FastGrants+slot.Grants
	if s.Refusals == nil {
		s.Refusals, s.Lost = make(map[locktype.Refusal]uint64), make(map[locktype.Loss]uint64)
	}
	for reason, n := range slot.Refusals {
		s.Refusals[reason] += n
	}
	for reason, n := range slot.Lost {
		s.Lost[reason] += n
		s.FastLost += n
	}
}
