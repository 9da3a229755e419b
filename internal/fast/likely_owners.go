package fast

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/shard"
)

// likelyOwners tell clients where to send their links. They are kept for a moment, since thousands may connect at once.
type likelyOwners struct {
	bySlot []uint64
	at     time.Duration // as Env.Age counts
}

// LikelyOwners implements server.Slots.
func (t *Owner) LikelyOwners() []uint64 {
	now := t.local.Age()
	if last := t.likely.Load(); last != nil && now-last.at < t.local.ElectionTimeout/10 {
		return last.bySlot
	}
	owners := make([]uint64, shard.Slots)
	for slot := range owners {
		if owners[slot] = t.OwnerOf(slot); owners[slot] != 0 {
			continue
		}
		if order := t.order(slot); len(order) > 0 {
			owners[slot] = order[0]
		}
	}
	t.likely.Store(&likelyOwners{owners, now})
	return owners
}
