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
func (rt *ReplicaTier) LikelyOwners() []uint64 {
	now := rt.replica.Uptime()
	if last := rt.likelyOwnersCache.Load(); last != nil && now-last.computedAt < rt.replica.ElectionTimeout/10 {
		return last.bySlot
	}
	owners, candidates := make([]uint64, shard.Slots), rt.candidates()
	for slot := range owners {
		if owners[slot] = rt.OwnerOf(slot); owners[slot] == 0 && len(candidates) > 0 {
			owners[slot] = candidates[0]
		}
	}
	rt.likelyOwnersCache.Store(&likelyOwners{owners, now})
	return owners
}
