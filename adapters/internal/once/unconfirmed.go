package once

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
)

// This file finds out whether a run that this process did not get was lost. A failed claim proves nothing, since another
// process may have run the job. So the job's record decides, once the cluster responds again. The record is only read:
// another claim could take the run from a process that is merely late.

const (
	maxUnconfirmed = 1000        // bounds the memory in a long outage
	maxListed      = 100_000     // bounds the work for the times that a scheduler has passed over
	readDelay      = time.Second // before the first read of the record, and after a read that failed
)

var (
	errUnclaimed    = errors.New("no process claimed the run in time")
	errInconclusive = errors.New("the job's record does not show whether a process claimed the run")
)

// An unconfirmedRun is a planned time, or several, for which this process has no result of a claim.
type unconfirmedRun struct {
	planned time.Time
	passed  Schedule // if not nil, the value stands for its times up to planned

	err      error     // of this process's claim; nil if it made none
	claimant uint64    // this process's ID before that claim
	began    time.Time // of that claim, in the precision of the record
	cluster  time.Time // the start of the cluster that this process knew then, or zero

	wasReady bool // the node is known to have been ready at or before the planned time
}

// after lists the planned times that follow a tick.
func (run unconfirmedRun) after(tick int64) (times []time.Time) {
	switch {
	case run.planned.UnixMilli() <= tick:
		return nil
	case run.passed == nil:
		return []time.Time{run.planned}
	}
	t := run.passed.Next(time.UnixMilli(tick).Add(time.Millisecond - 1)) // a tick covers its whole millisecond
	for !t.IsZero() && !t.After(run.planned) && len(times) < maxListed {
		times = append(times, t)
		t = run.passed.Next(t)
	}
	return times
}

// Expect reports a run as skipped unless another process claims it. It is for a process that leaves claims to a leader.
func (c *Claims) Expect(ctx context.Context, planned time.Time) {
	if c.node == nil || !c.lock(ctx) {
		return
	}
	defer c.unlock()
	c.addLocked(c.newUnconfirmedRun(planned))
}

func (c *Claims) newUnconfirmedRun(planned time.Time) unconfirmedRun {
	cluster, _ := c.node.ClusterStart()
	m := c.node.SessionManager()
	return unconfirmedRun{
		planned:  planned,
		claimant: m.ID().Replica,
		began:    m.Clock.Now().Truncate(time.Millisecond),
		cluster:  cluster,
		wasReady: m.IsReady(),
	}
}

func (c *Claims) addLocked(run unconfirmedRun) {
	if len(c.unconfirmed) == maxUnconfirmed {
		c.unconfirmed = c.unconfirmed[1:]
	}
	c.unconfirmed = append(c.unconfirmed, run)
	if !c.isWatching {
		c.isWatching = c.node.SessionManager().Go(c.watch)
	}
}

// watch reads the job's record until no unconfirmed run is left or the node stops. The next claim would settle those runs
// too, but it may be a month away.
func (c *Claims) watch() {
	m := c.node.SessionManager()
	var overdue int64 // the other processes have had their time to claim the runs up to this tick
	for pause := readDelay; m.Sleep(pause); {
		record, err := c.readRecord(m.Ctx)
		if errors.Is(err, quorumlock.ErrDenied) { // a process may be allowed to claim but not to read
			record.Tick = math.MaxInt64 // like a later claim, that hides what became of the runs
		} else if err != nil {
			overdue = 0
			pause = readDelay
			continue
		}
		if !c.lock(m.Ctx) {
			return
		}
		c.settleLocked(record, overdue)
		if len(c.unconfirmed) == 0 {
			c.isWatching = false
			c.unlock()
			return
		}
		overdue = c.unconfirmed[len(c.unconfirmed)-1].planned.UnixMilli()
		pause = c.Lateness
		c.unlock()
	}
}

// awaitQuorum waits for the job's Raft group, as a claim would. The first claim after an outage overwrites the record, so
// the record must be read between this wait and that claim. awaitQuorum returns an error only if the wait ends without a
// quorum. A read that is merely slow must not cost the run.
func (c *Claims) awaitQuorum(ctx context.Context) error {
	if strings.HasPrefix(c.job, quorumlock.FastPrefix) { // a lock of this name is not in the job's group
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	_, err := c.node.Reader().Describe(ctx, c.job)
	hasTimedOut := err != nil && ctx.Err() != nil
	if hasTimedOut && c.node.Status().Health.Level == quorumlock.HealthNoMajority {
		return fmt.Errorf("claim of %s: %w", Quote(c.job), err)
	}
	return nil
}

// readRecord reads the job's record. That needs every Raft group, so it must not delay a claim for long.
func (c *Claims) readRecord(ctx context.Context) (quorumlock.JobInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout/2)
	defer cancel()
	return c.jobs.LastClaim(ctx, c.job)
}

// settleLocked reports and drops the unconfirmed runs that the record answers, and those up to the tick overdue.
func (c *Claims) settleLocked(record quorumlock.JobInfo, overdue int64) {
	var lost, unknown []time.Time
	var cause error
	clusterStart, _ := c.node.ClusterStart()
	self := c.node.SessionManager().ID().Replica
	c.unconfirmed = slices.DeleteFunc(c.unconfirmed, func(run unconfirmedRun) bool {
		tick := run.planned.UnixMilli()
		if tick > max(record.Tick, overdue) {
			return false
		}
		notRun := run.after(max(record.Tick, c.lastReported))
		if run.err != nil && tick <= record.Tick {
			isClaimantHidden := tick < record.Tick || record.Restored
			hasOwnID := record.Replica == run.claimant || record.Replica == self
			hasCommittedLate := hasOwnID && !record.ClaimedAt.Before(run.began) // a replica keeps its ID through a restart
			if isClaimantHidden {
				unknown = append(unknown, run.planned)
			} else if hasCommittedLate {
				notRun = append(notRun, run.planned)
			}
		}
		mayBeFirstCluster := !c.jobs.KnowsEarlierCluster(run.cluster, record)
		mayBeFirstStart := !run.wasReady && record.Tick == 0 // a cluster of fixed replicas does not record its start
		for _, t := range notRun {
			mayPrecedeCluster := t.Before(clusterStart) || mayBeFirstStart
			if mayPrecedeCluster && mayBeFirstCluster {
				unknown = append(unknown, t)
			} else {
				lost = append(lost, t)
				cause = cmp.Or(run.err, cause, errUnclaimed)
			}
			c.lastReported = t.UnixMilli()
		}
		return true
	})
	log := c.jobs.Logger(c.job)
	c.jobs.ReportSkipped(log, c.job, cron.RunsAt(lost...), cause)
	c.jobs.ReportUnknown(log, c.job, cron.RunsAt(unknown...), errInconclusive)
}

// noteFailureLocked handles the claim that has failed with run.err.
func (c *Claims) noteFailureLocked(run unconfirmedRun) {
	tickErr, hasWrongClock := errors.AsType[*quorumlock.TickError](run.err)
	switch {
	case isShutdown(run.err):
	case hasWrongClock && tickErr.Last.Tick != 0: // a claim in the future blocks the job in every process
		c.jobs.ReportSkipped(c.jobs.Logger(c.job), c.job, cron.RunsAt(run.planned), run.err)
	case hasWrongClock, errors.Is(run.err, quorumlock.ErrInvalid): // the record cannot tell about such a time or name
		c.jobs.Logger(c.job).Warn("cannot claim a run", "planned", run.planned.UTC(), "err", run.err)
	default:
		c.jobs.Logger(c.job).Warn("cannot claim a run: it is lost unless another process claims it", "planned", run.planned.UTC(), "err", run.err)
		c.addLocked(run)
	}
}
