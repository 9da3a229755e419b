package fast

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/shard"
)

// likelyOwners caches the result of LikelyOwners briefly, since thousands of clients may connect at once.
type likelyOwners struct {
	bySlot     []uint64
	computedAt time.Duration // the replica's uptime when bySlot was computed
}

// LikelyOwners returns, for each slot (a partition of the fast tier), the replica that clients should connect to: the
// slot's owner or, if it has none, the preferred candidate.
func (ow *Owner) LikelyOwners() []uint64 {
	now := ow.local.Uptime()
	if last := ow.likelyCache.Load(); last != nil && now-last.computedAt < ow.local.ElectionTimeout/10 {
		return last.bySlot
	}
	owners := make([]uint64, shard.Slots)
	for slot := range owners {
		if owners[slot] = ow.OwnerOf(slot); owners[slot] != 0 {
			continue
		}
		if candidates := ow.candidates(slot); len(candidates) > 0 {
			owners[slot] = candidates[0]
		}
	}
	ow.likelyCache.Store(&likelyOwners{owners, now})
	return owners
}
