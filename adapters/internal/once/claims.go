package once

import (
	"context"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/node"
)

// A Register is the cluster's record of which planned times (scheduled runs) of a job have been claimed. Only the first
// caller to claim a time gets true, and runs the job. *quorumlock.Node implements it.
type Register interface {
	ClaimTime(ctx context.Context, job string, planned time.Time) (bool, error)
}

// Claims sends the claims for one job, one at a time. A claim reserves a planned time for this replica, so that no
// other replica runs it. Claiming a time also claims all earlier times, so a replica must get the result for one before
// it claims the next. It is safe for concurrent use.
type Claims struct {
	store   Register
	node    *quorumlock.Node // nil if store is a fake
	job     string
	timeout time.Duration
	sem     chan struct{} // FIFO semaphore: holds a value while no claim is in flight
}

// NewClaims returns the Claims for a job. Each claim is abandoned after timeout.
func NewClaims(r Register, job string, timeout time.Duration) *Claims {
	c := &Claims{store: r, job: job, timeout: timeout, sem: make(chan struct{}, 1)}
	if n, ok := r.(*quorumlock.Node); ok {
		c.node, c.store = n, (*node.Node)(n) // the public ClaimTime hides node.ErrSkipped
	}
	c.sem <- struct{}{}
	return c
}

// Claim reports whether the caller won the run planned for the given time. Run the job only if it returns true and no
// error: after an error the run may belong to another replica, or be claimed with no replica running it. The error
// matches quorumlock.ErrTickAhead (quorumlock calls a planned time a tick) if this time, or the last claimed time, is
// far in the future. The replica that chose that time had a wrong clock. It matches node.ErrSkipped if a new cluster
// gave the run to nobody.
func (c *Claims) Claim(ctx context.Context, planned time.Time) (bool, error) {
	return c.ClaimAfter(ctx, planned, nil, nil)
}

// ClaimAfter is Claim for a caller that may have passed over earlier times, which passed yields unless it is nil. The
// claim makes them look taken, so onMissed is told if no replica had claimed them.
func (c *Claims) ClaimAfter(ctx context.Context, planned time.Time, passed Schedule, onMissed func(error)) (bool, error) {
	var missed time.Time
	defer func() { // the user's callback must not delay the next claim
		if !missed.IsZero() {
			onMissed(fmt.Errorf("quorumlock: job %s: missed the runs from %s until before %s: the cluster has no claim of them",
				Quote(c.job), missed.UTC().Format(time.RFC3339Nano), planned.UTC().Format(time.RFC3339Nano)))
		}
	}()
	select {
	case <-c.sem:
	case <-ctx.Done():
		return false, fmt.Errorf("claim of %s for %s: %w", Quote(c.job), planned.UTC().Format(time.RFC3339Nano), ctx.Err())
	}
	defer func() { c.sem <- struct{}{} }()
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	missed = c.firstUnclaimed(ctx, passed, planned)
	won, err := c.store.ClaimTime(ctx, c.job, planned)
	return won && err == nil, err
}

// firstUnclaimed returns the first of times between the job's last claim and end, or zero if none is known.
func (c *Claims) firstUnclaimed(ctx context.Context, times Schedule, end time.Time) time.Time {
	if times == nil || c.node == nil {
		return time.Time{}
	}
	firstAfter := func(t time.Time) time.Time {
		if next := times.Next(t); next.Before(end) {
			return next
		}
		return time.Time{}
	}
	first := firstAfter(time.Time{})
	if first.IsZero() {
		return first
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout/2) // the rest is for the claim
	defer cancel()
	jobs, err := c.node.Jobs(ctx, c.job)
	switch {
	case err != nil: // a process may be allowed to claim but not to read
		return time.Time{}
	case len(jobs) > 0 && jobs[0].Name == c.job:
		return firstAfter(time.UnixMilli(jobs[0].Tick).Add(time.Millisecond - 1)) // a tick covers its whole millisecond
	}
	return first
}
