package quorumlock

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/quorumlock/quorumlock/internal/topk"
)

// A fastCount has the clients of slots, and what those that have ended had counted.
type fastCount struct {
	mu      sync.Mutex // taken before all locks of the clients, and with none held
	clients map[*Node]struct{}
	past    Stats
}

// begins has a client of a slot counted.
func (f *fastCount) begins(c *Node, counting *atomic.Bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.clients == nil {
		f.clients = make(map[*Node]struct{})
	}
	f.clients[c] = struct{}{}
	if counting.Load() {
		c.Stats()
	}
}

func (f *fastCount) ended(c *Node) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.clients, c)
	f.past.addFast(c.Stats())
}

// addTo adds what was counted in slots.
func (f *fastCount) addTo(s *Stats) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s.addFast(f.past)
	for c := range f.clients {
		own := c.Stats()
		s.addFast(own)
		s.Busiest = append(s.Busiest, own.Busiest...)
	}
	slices.SortStableFunc(s.Busiest, func(a, b NameCount) int { return cmp.Compare(b.Calls, a.Calls) })
	s.Busiest = s.Busiest[:min(len(s.Busiest), topk.Keys)]
}

// addFast adds what was counted in a slot.
func (s *Stats) addFast(slot Stats) {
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

// count adds what concerns the tier.
func (t *fastTier) count(s *Stats) {
	t.counts.addTo(s)
	s.SlotsOwned = int(t.owns.Load())
}
