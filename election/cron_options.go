package election

import (
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/routing"
)

// defaultDrain leaves time to record a run's outcome within the 10 s that app.Serve waits for its jobs.
const defaultDrain = routing.DrainTimeout

// Drain sets how much time a run that is in progress has to finish after the ctx of Cron has ended, as it does in a deploy.
// The run keeps its lock meanwhile, and no further run is claimed. The loss of the lock still cancels the run at once.
//
// Node.Shutdown waits for the drain, within the time that it has for running work.
//
// Default: 8 s, which is the most that app.Serve has time for. 0 cancels the run together with ctx.
func Drain(timeout time.Duration) Option { return func(c *config) { c.drain = &timeout } }

// StartingDeadline makes Cron skip a run that cannot start within this time after its planned time, like
// startingDeadlineSeconds of a Kubernetes CronJob. With [AtLeastOnce], no retry or repeat starts after the deadline either.
// The deadline does not cancel a scheduled run that has started. A run that an operator has requested is canceled once a
// scheduled run or a retry has waited behind it for half of the time that it had left.
//
// It must be at least a second. Allow a minute or more, so that a run survives a failover. Default: a run can start
// until the next run is due.
func StartingDeadline(deadline time.Duration) Option {
	return func(c *config) { c.startingDeadline = &deadline }
}

// AtLeastOnce makes Cron repeat a run that has failed or whose process has died, until it succeeds or the next run is due.
// The delay grows from a second to about a minute, and is shorter if runs are less than 10 s apart. A run may be what
// kills its process, so the delay is 5 minutes after the second death without a success, and then doubles up to an hour.
// After the third death, new runs wait for that delay too. Node.Shutdown during a run is no death, but Node.Close is.
// A process that stops leaves the retry to the newest process, as with [PreferNewest].
//
// The job must be idempotent for each planned time: see fencing.IdempotencyKey. A run that has succeeded is repeated too if
// the cluster has no record of that. So a new job begins at once, with its last planned time in the past. Cron logs a
// warning in both cases, and [StartingDeadline] limits how late they can happen.
func AtLeastOnce() Option { return func(c *config) { c.atLeastOnce = true } }

// MaxAttempts limits how often [AtLeastOnce] starts each run, in all processes together. Every attempt counts: the first,
// one that a deploy interrupts, and one whose process dies. The count is part of the job's record, and is lost with it.
// The limit must be from 1 to 32,767. Default: no limit.
func MaxAttempts(limit int) Option { return func(c *config) { c.maxAttempts = &limit } }

// checkForRun rejects the options of Cron and Spread.
func (c *config) checkForRun() error {
	if err := c.rejectCronOptions("use Retry with Run", "Run keeps the lock until its function has returned"); err != nil {
		return err
	}
	if c.listInterval != nil {
		return check.Invalid("option", "ListEvery", "is for Spread")
	}
	return nil
}

// rejectCronOptions returns an error if an option of Cron is set. The hints tell the user what replaces two of the options.
func (c *config) rejectCronOptions(atLeastOnceHint, drainHint string) error {
	switch {
	case c.atLeastOnce:
		return check.Invalid("option", "AtLeastOnce", "is for Cron: "+atLeastOnceHint)
	case c.drain != nil:
		return check.Invalid("option", "Drain", "is for Cron: "+drainHint)
	case c.startingDeadline != nil:
		return check.Invalid("option", "StartingDeadline", "is for Cron")
	case c.maxAttempts != nil:
		return check.Invalid("option", "MaxAttempts", "is for Cron")
	}
	return nil
}

// checkForCron rejects the options of Run and invalid values, in a config without defaults.
func (c *config) checkForCron() error {
	for _, o := range []struct {
		name  string
		isSet bool
	}{
		{"Retry", c.retry}, {"Value", c.value != ""}, {"Health", len(c.health) > 0}, {"Grace", c.grace != 0},
		{"OnIgnored", c.onStuck != nil}, {"Watchdog", c.stuckTerms != nil}, {"Yield", c.acceptYield != nil}, {"PreferNewest", c.preferNewest},
		{"NoRetry", c.noRetry},
	} {
		if o.isSet {
			return &quorumlock.InvalidError{What: "option", Value: o.name, Rule: "is for Run: Cron accepts Logger, Drain, StartingDeadline, and AtLeastOnce with MaxAttempts to repeat a failed run"}
		}
	}
	if c.listInterval != nil {
		return check.Invalid("option", "ListEvery", "is for Spread")
	}
	// The lower bounds catch a number without its unit.
	if d := valueOf(c.drain); d != 0 && d < time.Millisecond {
		return check.Invalid("option", fmt.Sprintf("Drain(%v)", d), "must be 0 or at least a millisecond, such as 8*time.Second")
	}
	if d := c.startingDeadline; d != nil && *d < time.Second {
		return check.Invalid("option", fmt.Sprintf("StartingDeadline(%v)", *d), "must be at least a second, such as time.Hour")
	}
	switch limit := c.maxAttempts; {
	case limit == nil:
	case *limit < 1 || *limit > cron.MaxAttempts:
		return check.Invalid("option", fmt.Sprintf("MaxAttempts(%d)", *limit), fmt.Sprintf("must be from 1 to %d", cron.MaxAttempts))
	case !c.atLeastOnce:
		return check.Invalid("option", fmt.Sprintf("MaxAttempts(%d)", *limit), "needs AtLeastOnce, without which each run has one attempt")
	}
	return nil
}

// valueOf returns the value of an option, or zero if it was not given.
func valueOf[T any](option *T) (value T) {
	if option != nil {
		value = *option
	}
	return value
}
