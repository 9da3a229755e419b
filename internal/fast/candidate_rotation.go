package fast

import (
	"sync"
	"time"
)

// A candidateRotation chooses the replica to ask for the slots that have no owner. It advances with time and not with each
// attempt. Otherwise a crowd of clients would reach all candidates at once, and the quickest would get most slots.
type candidateRotation struct {
	mu        sync.Mutex
	rank      int       // may exceed the number of candidates
	askedAt   time.Time // when the candidate of that rank was first asked
	lastGrant time.Time // the grant that preceded the vacancy
	first     uint64    // the first candidate when the rotation began
}

// next returns the rank of the candidate to ask. A candidate is passed over once it has had the given timeout. The rotation
// begins again when the first candidate or lastGrant changes, which is when any slot last got an owner.
func (r *candidateRotation) next(now, lastGrant time.Time, first uint64, timeout time.Duration) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.askedAt.IsZero() || !lastGrant.Equal(r.lastGrant) || first != r.first:
		r.rank, r.askedAt, r.lastGrant, r.first = 0, now, lastGrant, first
	case now.Sub(r.askedAt) >= timeout:
		r.rank, r.askedAt = r.rank+1, now
	}
	return r.rank
}

// skip passes over the candidate of the given rank, unless the rotation has already moved on.
func (r *candidateRotation) skip(rank int, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.rank == rank {
		r.rank, r.askedAt = rank+1, now
	}
}
