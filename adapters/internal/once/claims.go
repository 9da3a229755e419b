package once

import (
	"context"
	"fmt"
	"time"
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
	job     string
	timeout time.Duration
	sem     chan struct{} // FIFO semaphore: holds a value while no claim is in flight
}

// NewClaims returns the Claims for a job. Each claim is abandoned after timeout.
func NewClaims(r Register, job string, timeout time.Duration) *Claims {
	c := &Claims{store: r, job: job, timeout: timeout, sem: make(chan struct{}, 1)}
	c.sem <- struct{}{}
	return c
}

// Claim reports whether the caller won the run planned for the given time. Run the job only if it returns true and no
// error: after an error the run may belong to another replica, or be claimed with no replica running it. The error
// matches quorumlock.ErrTickAhead (quorumlock calls a planned time a tick) if this time, or the last claimed time, is
// far in the future. The replica that chose that time had a wrong clock.
func (c *Claims) Claim(ctx context.Context, planned time.Time) (bool, error) {
	select {
	case <-c.sem:
	case <-ctx.Done():
		return false, fmt.Errorf("claim of %q for %s: %w", c.job, planned.UTC().Format(time.RFC3339Nano), ctx.Err())
	}
	defer func() { c.sem <- struct{}{} }()
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	won, err := c.store.ClaimTime(ctx, c.job, planned)
	return won && err == nil, err
}
