package fast

import (
	"context"
	"sync"
	"time"
)

// attemptsPerCandidate is how often in a row a candidate is tried. It may be waiting out the lock delay, the time for
// which the slot's lock stays unavailable after its owner was lost.
const attemptsPerCandidate = 3

// A candidateRotation chooses the replica to ask for a slot that has no owner. Attempts that overlap count as one.
// Otherwise a crowd of clients would reach all candidates at once, and the quickest would get most slots.
type candidateRotation struct {
	mu       sync.Mutex
	attempts int
	current  context.Context // of the last attempt that was counted; nil if there is none
	deadline time.Duration   // the uptime from which that attempt no longer covers others
}

// next returns the rank of the candidate for an attempt that lasts until ctx is done. The rank may exceed the number of
// candidates.
func (r *candidateRotation) next(ctx context.Context, now, overlapLimit time.Duration) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current == nil || r.current.Err() != nil || now >= r.deadline {
		r.attempts++
		r.current, r.deadline = ctx, now+overlapLimit
	}
	return (r.attempts - 1) / attemptsPerCandidate
}

// restartAt makes the next attempt the first for the candidate of the given rank.
func (r *candidateRotation) restartAt(rank int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.attempts, r.current = rank*attemptsPerCandidate, nil
}
