package once

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/jobs"
	"github.com/quorumlock/quorumlock/internal/node"
)

// A Register is the cluster's record of which planned times (scheduled runs) of a job have been claimed. Only the first
// caller to claim a time gets true, and runs the job. *quorumlock.Node implements it.
type Register interface {
	ClaimTime(ctx context.Context, job string, planned time.Time) (bool, error)
}

// Claims sends the claims for one job, one at a time. A claim reserves a planned time for this replica, so that no
// other replica runs it. Claiming a time also claims all earlier times, so a replica must get the result for one before
// it claims the next. It logs and counts the runs that no replica gets. It is safe for concurrent use.
type Claims struct {
	// Lateness is how long another process may take to claim a run once the cluster responds. After that, the run is
	// reported as skipped. The default is the timeout of a claim. Change it only before the first claim.
	Lateness time.Duration

	store   Register
	node    *node.Node     // nil if store is a fake
	jobs    *jobs.Registry // of that node
	job     string
	timeout time.Duration
	sem     chan struct{} // FIFO semaphore: holds a value while no claim is in flight

	// These are about the runs of which this process does not know yet whether they were lost. sem guards them.
	unconfirmed  []unconfirmedRun
	isWatching   bool  // watch is running
	lastReported int64 // the tick of the last run that was found lost; two entries may cover the same run
}

// NewClaims returns the Claims for a job. Each claim is abandoned after timeout.
func NewClaims(r Register, job string, timeout time.Duration) *Claims {
	c := &Claims{Lateness: timeout, store: r, job: job, timeout: timeout, sem: make(chan struct{}, 1)}
	if n, ok := r.(*quorumlock.Node); ok {
		c.node = door.Core(n)
		c.jobs = door.Jobs(n)
		c.store = c.jobs // the public ClaimTime hides jobs.ErrSkipped
	}
	c.sem <- struct{}{}
	return c
}

// Claim reports whether the caller won the run planned for the given time. Run the job only if it returns true and no
// error: after an error the run may belong to another replica, or be claimed with no replica running it. The error
// matches quorumlock.ErrTickAhead (quorumlock calls a planned time a tick) if this time, or the last claimed time, is
// far in the future. The replica that chose that time had a wrong clock. It matches jobs.ErrSkipped if a new cluster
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
	if !c.lock(ctx) {
		return false, fmt.Errorf("claim of %s for %s: %w", Quote(c.job), planned.UTC().Format(time.RFC3339Nano), ctx.Err())
	}
	defer c.unlock()
	if c.node == nil {
		return c.send(ctx, planned)
	}

	own := c.newUnconfirmedRun(planned)
	earlier := unconfirmedRun{planned: planned.Add(-time.Millisecond), passed: passed, cluster: own.cluster}
	hasPassedOver := hasTimeBefore(passed, planned)
	if hasPassedOver {
		c.addLocked(earlier)
	}
	var record quorumlock.JobInfo
	hasRecord := false
	if len(c.unconfirmed) > 0 {
		err := c.awaitQuorum(ctx)
		if err != nil {
			own.err = err
			c.noteFailureLocked(own)
			return false, err
		}
		record, err = c.readRecord(ctx)
		hasRecord = err == nil
	}
	if hasRecord && hasPassedOver {
		if unclaimed := earlier.after(record.Tick); len(unclaimed) > 0 {
			missed = unclaimed[0]
		}
	}

	won, err := c.send(ctx, planned)
	var overdue int64
	if err == nil || errors.Is(err, jobs.ErrSkipped) {
		overdue = earlier.planned.UnixMilli() // nobody can claim an earlier time any more
	} else {
		own.err = err
		c.noteFailureLocked(own)
	}
	if hasRecord {
		c.settleLocked(record, overdue)
	}
	return won, err
}

// send makes one claim. It gets the whole timeout, so that the reads before it cannot cost the run.
func (c *Claims) send(ctx context.Context, planned time.Time) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	won, err := c.store.ClaimTime(ctx, c.job, planned)
	return won && err == nil, err
}

// lock waits for the caller's turn. It returns false if ctx ends first.
func (c *Claims) lock(ctx context.Context) bool {
	select {
	case <-c.sem:
		return true
	case <-ctx.Done():
		return false
	}
}

func (c *Claims) unlock() { c.sem <- struct{}{} }

// hasTimeBefore reports whether times, which may be nil, begins before end.
func hasTimeBefore(times Schedule, end time.Time) bool {
	if times == nil {
		return false
	}
	first := times.Next(time.Time{})
	return !first.IsZero() && first.Before(end)
}
