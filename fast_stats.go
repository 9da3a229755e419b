package quorumlock

import (
	"cmp"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock/internal/topk"
)

// A fastCount has the clients of slots, and what those that have ended had counted.
type fastCount struct {
	mu      sync.Mutex // taken before all locks of the clients, and with none held
	clients map[*uplink]struct{}
	past    Stats
}

// begins has a client of a slot counted.
func (f *fastCount) begins(c *uplink, parent *holder) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.clients == nil {
		f.clients = make(map[*uplink]struct{})
	}
	f.clients[c] = struct{}{}
	if parent.isCounting() {
		c.n.ownStats()
	}
}

func (f *fastCount) ended(c *uplink) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.clients, c)
	addFast(&f.past, c.n.ownStats())
}

// addTo adds what was counted in slots.
func (f *fastCount) addTo(s *Stats) {
	f.mu.Lock()
	defer f.mu.Unlock()
	addFast(s, f.past)
	for c := range f.clients {
		own := c.n.ownStats()
		addFast(s, own)
		s.Busiest = append(s.Busiest, own.Busiest...)
	}
	slices.SortStableFunc(s.Busiest, func(a, b NameCount) int { return cmp.Compare(b.Calls, a.Calls) })
	s.Busiest = s.Busiest[:min(len(s.Busiest), topk.Keys)]
}

// addFast adds to s what was counted in a slot.
func addFast(s *Stats, slot Stats) {
	s.Grants, s.FastGrants = s.Grants+slot.Grants, s.FastGrants+slot.Grants
	if s.Refusals == nil {
		s.Refusals, s.Lost = make(map[Refusal]uint64), make(map[Loss]uint64)
	}
	for why, n := range slot.Refusals {
		s.Refusals[why] += n
	}
	for why, n := range slot.Lost {
		s.Lost[why] += n
		s.FastLost += n
	}
}

// addStats adds the counters of the clients of slots.
func (t *fastTier) addStats(s *Stats) { t.counts.addTo(s) }
