package dashboard

import (
	"context"
	"sync"
	"time"
)

// A survey's result is reused for scanCacheFactor times its cost, but at least for a second and at most for maxScanReuse.
// The lower of the last two costs counts, since a pause of the process makes one survey seem expensive.
const (
	scanCacheFactor = 20
	maxScanReuse    = time.Minute
)

// A surveyFunc runs a survey, and also returns how long it kept the node busy.
type surveyFunc func(context.Context) (result surveyResult, cost time.Duration)

// A surveyCache shares one survey among all open pages, so their number adds no load. A survey outlives the request that
// started it. Otherwise a table that takes longer to scan than a page may wait would never be shown completely.
type surveyCache struct {
	mu       sync.Mutex
	latest   *surveyRun // may still be running
	previous *surveyRun // the finished one before it, or nil
}

// A surveyRun is one execution of a survey.
type surveyRun struct {
	stale  bool // it reads without a quorum
	cancel context.CancelFunc

	done    chan struct{} // closed once the fields below are set
	result  surveyResult
	cost    time.Duration
	expires time.Time
}

// get returns a recent result of survey. If that takes too long, it returns an older result, or one that says so.
func (c *surveyCache) get(ctx context.Context, survey surveyFunc) surveyResult {
	latest, previous := c.refresh(ctx, survey)
	ctx, cancel := context.WithTimeout(ctx, overviewQueryTimeout)
	defer cancel()
	select {
	case <-latest.done:
		return latest.result
	case <-ctx.Done():
	}
	if previous != nil {
		return previous.result
	}
	return emptySurvey("The lock scan is still running.")
}

// refresh starts a survey if the latest has expired, or if the quorum was lost or regained since.
func (c *surveyCache) refresh(ctx context.Context, survey surveyFunc) (latest, previous *surveyRun) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.latest == nil:
	case c.latest.stale != usesStaleReads(ctx):
		c.latest.cancel()
		c.previous = nil
	case c.latest.expired():
		c.previous = c.latest
		if time.Since(c.latest.expires) > maxScanReuse { // no page was open, so the result may be of any age
			c.previous = nil
		}
	default:
		return c.latest, c.previous
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), pageLoadTimeout)
	run := &surveyRun{stale: usesStaleReads(ctx), cancel: cancel, done: make(chan struct{})}
	previous = c.previous
	go func() {
		defer close(run.done)
		defer cancel()
		run.result, run.cost = survey(ctx)
		cost := run.cost
		if previous != nil {
			cost = min(cost, previous.cost)
		}
		run.expires = time.Now().Add(min(max(time.Second, scanCacheFactor*cost), maxScanReuse))
	}()
	c.latest = run
	return run, previous
}

func (r *surveyRun) expired() bool {
	select {
	case <-r.done:
		return !time.Now().Before(r.expires)
	default:
		return false
	}
}
