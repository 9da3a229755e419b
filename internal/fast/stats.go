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

// A fastCount has the clients of slots, and what those that have ended had counted.
type fastCount struct {
	mu      sync.Mutex // taken before all locks of the clients, and with none held
	clients map[*client.SlotClient]struct{}
	past    locktype.Stats
}

// begins has a client of a slot counted.
func (f *fastCount) begins(c *client.SlotClient, parent *session.Manager) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.clients == nil {
		f.clients = make(map[*client.SlotClient]struct{})
	}
	f.clients[c] = struct{}{}
	if parent.IsCounting() {
		c.Manager.Stats()
	}
}

func (f *fastCount) ended(c *client.SlotClient) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.clients, c)
	addFast(&f.past, c.Manager.Stats())
}

// addTo adds what was counted in slots.
func (f *fastCount) addTo(s *locktype.Stats) {
	f.mu.Lock()
	defer f.mu.Unlock()
	addFast(s, f.past)
	for c := range f.clients {
		own := c.Manager.Stats()
		addFast(s, own)
		s.Busiest = append(s.Busiest, own.Busiest...)
	}
	slices.SortStableFunc(s.Busiest, func(a, b locktype.NameCount) int { return cmp.Compare(b.Calls, a.Calls) })
	s.Busiest = s.Busiest[:min(len(s.Busiest), topk.Keys)]
}

// addFast adds to s what was counted in a slot.
func addFast(s *locktype.Stats, slot locktype.Stats) {
	s.Grants, s.FastGrants = s.Grants+slot.Grants, s.FastGrants+slot.Grants
	if s.Refusals == nil {
		s.Refusals, s.Lost = make(map[locktype.Refusal]uint64), make(map[locktype.Loss]uint64)
	}
	for why, n := range slot.Refusals {
		s.Refusals[why] += n
	}
	for why, n := range slot.Lost {
		s.Lost[why] += n
		s.FastLost += n
	}
}

// AddStats adds the counters of the clients of slots.
func (t *Tier) AddStats(s *locktype.Stats) { t.counts.addTo(s) }
