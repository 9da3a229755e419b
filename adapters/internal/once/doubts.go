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
)

// This file finds out whether a run that this process did not get was lost. A failed claim proves nothing, since another
// process may have run the job. So the job's record decides, once the cluster responds again. The record is only read:
// another claim could take the run from a process that is merely late.

const (
	maxDoubts = 1000        // bounds the memory in a long outage
	maxListed = 100_000     // bounds the work for the times that a scheduler has passed over
	readDelay = time.Second // before the first read of the record, and after a read that failed
)

var errUnclaimed = errors.New("no process claimed the run in time")

// A doubt is a planned time, or several, for which this process has no result of a claim.
type doubt struct {
	planned time.Time
	passed  Schedule // if not nil, the doubt is about its times up to planned

	err      error     // of this process's claim; nil if it made none
	claimant uint64    // this process's ID before that claim
	began    time.Time // of that claim, in the precision of the record
	cluster  time.Time // the start of the cluster that this process knew then, or zero

	wasReady bool // the node is known to have been ready at or before the planned time
}

// after lists the doubt's times that follow a tick.
func (d doubt) after(tick int64) (times []time.Time) {
	switch {
	case d.planned.UnixMilli() <= tick:
		return nil
	case d.passed == nil:
		return []time.Time{d.planned}
	}
	t := d.passed.Next(time.UnixMilli(tick).Add(time.Millisecond - 1)) // a tick covers its whole millisecond
	for !t.IsZero() && !t.After(d.planned) && len(times) < maxListed {
		times = append(times, t)
		t = d.passed.Next(t)
	}
	return times
}

// Expect reports a run as skipped unless another process claims it. It is for a process that leaves claims to a leader.
func (c *Claims) Expect(ctx context.Context, planned time.Time) {
	if c.node == nil || !c.lock(ctx) {
		return
	}
	defer c.unlock()
	c.addLocked(c.newDoubt(planned))
}

func (c *Claims) newDoubt(planned time.Time) doubt {
	cluster, _ := c.node.ClaimsFrom()
	m := c.node.SessionManager()
	return doubt{planned: planned, claimant: m.ID().Replica, began: m.Clock.Now().Truncate(time.Millisecond), cluster: cluster, wasReady: m.IsReady()}
}

func (c *Claims) addLocked(d doubt) {
	if len(c.doubts) == maxDoubts {
		c.doubts = c.doubts[1:]
	}
	c.doubts = append(c.doubts, d)
	if !c.isWatching {
		c.isWatching = c.node.SessionManager().Go(c.watch)
	}
}

// watch reads the job's record until no doubt is left or the node stops. The next claim would settle the doubts too, but
// it may be a month away.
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
		if len(c.doubts) == 0 {
			c.isWatching = false
			c.unlock()
			return
		}
		overdue = c.doubts[len(c.doubts)-1].planned.UnixMilli()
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
	return c.node.LastClaim(ctx, c.job)
}

// settleLocked reports and drops the doubts that the record answers, and those up to the tick overdue.
func (c *Claims) settleLocked(record quorumlock.JobInfo, overdue int64) {
	var lost, unknown []time.Time
	var cause error
	clusterStart, _ := c.node.ClaimsFrom()
	self := c.node.SessionManager().ID().Replica
	c.doubts = slices.DeleteFunc(c.doubts, func(d doubt) bool {
		tick := d.planned.UnixMilli()
		if tick > max(record.Tick, overdue) {
			return false
		}
		notRun := d.after(max(record.Tick, c.lastReported))
		if d.err != nil && tick <= record.Tick {
			isClaimantHidden := tick < record.Tick || record.Restored
			hasOwnID := record.Replica == d.claimant || record.Replica == self
			hasCommittedLate := hasOwnID && !record.ClaimedAt.Before(d.began) // a replica keeps its ID through a restart
			if isClaimantHidden {
				unknown = append(unknown, d.planned)
			} else if hasCommittedLate {
				notRun = append(notRun, d.planned)
			}
		}
		mayBeFirstCluster := !c.node.KnowsEarlierCluster(d.cluster, record)
		mayBeFirstStart := !d.wasReady && record.Tick == 0 // a cluster of fixed replicas does not record its start
		for _, t := range notRun {
			mayPrecedeCluster := t.Before(clusterStart) || mayBeFirstStart
			if mayPrecedeCluster && mayBeFirstCluster {
				unknown = append(unknown, t)
			} else {
				lost = append(lost, t)
				cause = cmp.Or(d.err, cause, errUnclaimed)
			}
			c.lastReported = t.UnixMilli()
		}
		return true
	})
	c.node.ReportSkipped(c.job, cause, lost...)
	c.node.ReportUnknown(c.job, unknown...)
}

// noteFailureLocked handles the claim that has failed with d.err.
func (c *Claims) noteFailureLocked(d doubt) {
	tickErr, hasWrongClock := errors.AsType[*quorumlock.TickError](d.err)
	switch {
	case isShutdown(d.err):
	case hasWrongClock && tickErr.Last.Tick != 0: // a claim in the future blocks the job in every process
		c.node.ReportSkipped(c.job, d.err, d.planned)
	case hasWrongClock, errors.Is(d.err, quorumlock.ErrInvalid): // the record cannot tell about such a time or name
		c.node.JobLogger(c.job).Warn("cannot claim a run", "planned", d.planned.UTC(), "err", d.err)
	default:
		c.node.JobLogger(c.job).Warn("cannot claim a run: it is lost unless another process claims it", "planned", d.planned.UTC(), "err", d.err)
		c.addLocked(d)
	}
}
