package dashboard

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/work"
)

// This file adds to a job of election.Cron what its processes publish with package work.

const (
	// lossShownFor is how long a lost run counts as trouble after later runs. The alerts look back as far.
	lossShownFor = time.Hour
	// startDelay is how long after its planned time a run normally starts at the latest.
	startDelay = 2 * time.Second
)

// A job is a job of any scheduler, with its record.
type job struct {
	api.Job
	record cron.Record
}

// addState completes a job. The record must have been read before.
func (h *handler) addState(ctx context.Context, j *job) error {
	j.Stale = usesStaleReads(ctx)
	if !j.record.IsOfCron() {
		j.addLosses(new(work.History))
		j.Trouble = j.trouble(time.Now())
		return nil
	}
	// The order matters. If the lock is free, the history that is read afterwards has the end of each request in the record.
	lock, lockErr := h.node.Describe(ctx, j.Name+cron.LockSuffix)
	histories, historyErr := h.describeKind(ctx, work.OfHistory, j.Name)
	schedules, scheduleErr := h.describeKind(ctx, work.OfSchedule, j.Name)
	if err := cmp.Or(lockErr, historyErr, scheduleErr); err != nil {
		return err
	}
	now := time.Now()
	j.addSchedule(&schedules, len(lock.Holders) > 0, now)
	requests := j.record.Requests(door.Jobs(h.node).ClaimsFrom())
	history, _ := work.NewestHistory(&histories, requests.Epoch)
	j.addRequest(&history, requests, lock.Holders)
	history.Revise(&j.record)
	j.addLosses(&history)
	if at := cron.Time(history.SucceededAt); at.After(j.LastSuccess) {
		j.LastSuccess = at
	}
	j.Trouble = j.trouble(now)
	return nil
}

func (j *job) addSchedule(schedules *quorumlock.LockInfo, isLocked bool, now time.Time) {
	settled := max(j.record.Latest().Tick, j.record.Registration.Since)
	for _, s := range work.Values[work.Schedule](schedules) {
		j.Processes++
		for _, tick := range s.Upcoming {
			switch planned := cron.Time(tick); {
			case tick <= settled:
			case isLocked && !planned.After(now):
				j.NextRunWaits = true
			case now.Sub(planned) < startDelay:
				j.NextRun = earliest(j.NextRun, planned)
			}
		}
	}
	if j.NextRunWaits {
		j.NextRun = time.Time{}
	}
	canPublish := len(work.OfSchedule.Lock(j.Name)) <= quorumlock.MaxNameLen
	j.Unscheduled = j.Processes == 0 && canPublish && !isLocked
}

// addRequest also brings the history up to date with the record.
func (j *job) addRequest(history *work.History, requests cron.Requests, holders []quorumlock.Holder) {
	var holder quorumlock.Holder
	if len(holders) > 0 {
		holder = holders[0]
	}
	claim := j.record.Requested
	isClaimOfHolder := len(holders) > 0 && claim.Replica == holder.Replica && !claim.ClaimedAt.Before(holder.AcquiredAt)
	switch isRunOfHolder := len(holders) > 0 && history.Request.Token == uint64(holder.Token); {
	case history.Epoch == requests.Epoch && history.Request.Number >= requests.Next(): // it was claimed after the record was read
		requests.Last = history.Request.Number
	case history.Request.Number < requests.Last && isClaimOfHolder: // it is about to be published
		history.Request, history.Missed = work.RequestedRun{Number: requests.Last, Outcome: work.Running}, nil
	case !isRunOfHolder:
		history.CatchUp(requests)
	}
	j.NextRequest = requests.Next()
	r := history.Request
	if r.Number == 0 {
		return
	}
	j.Request = &api.RequestedRun{
		Number: r.Number, Outcome: string(r.Outcome), MakesUp: r.MakesUp, Planned: cron.Time(r.Planned),
		By: r.By, Owner: r.Owner, At: cron.Time(r.At), Error: r.Error,
	}
	if r.Token != 0 {
		j.Request.Token = formatUint(r.Token)
	}
}

// addLosses prefers the history, and takes from the record what no process remembers.
func (j *job) addLosses(history *work.History) {
	if f, failed := history.Failure, j.record.Failed; f.Planned != 0 && f.Planned >= failed.Tick {
		j.LastFailure = &api.JobFailure{At: cron.Time(f.At), Planned: cron.Time(f.Planned), Attempt: f.Attempt, Owner: f.Owner, Error: f.Error, MadeUp: f.IsMadeUp}
	} else if failed.Tick != 0 {
		j.LastFailure = &api.JobFailure{At: failed.ClaimedAt, Planned: cron.Time(failed.Tick), MadeUp: failed.Tick == j.record.Succeeded.Tick}
	}
	recorded := cron.Time(j.record.Plausible(j.record.Losses).SkippedAt)
	if s := history.Skips; s.Count > 0 && !cron.Time(s.At).Before(recorded) {
		j.Skips = &api.JobSkips{At: cron.Time(s.At), Count: s.Count, Cause: s.Cause}
	} else if !recorded.IsZero() {
		j.Skips = &api.JobSkips{At: recorded}
	}
	for _, runs := range history.Missed {
		j.Missed = append(j.Missed, api.Runs{First: cron.Time(runs.First), Last: cron.Time(runs.Last), MayHaveRun: runs.MayHaveRun})
	}
}

// mayHaveTrouble tells from the record alone whether the job is worth a closer look.
func (j *job) mayHaveTrouble(now time.Time) bool {
	lastLoss := max(j.record.Failed.ClaimedAt.UnixMilli(), j.record.Losses.FailedAt, j.record.Losses.SkippedAt)
	return j.Ahead > 0 || j.Failed || j.Skipped || now.Sub(time.UnixMilli(lastLoss)) < lossShownFor
}

// trouble returns the value of api.Job.Trouble.
func (j *job) trouble(now time.Time) string {
	hasMadeUpOther := j.Request != nil && j.Request.MakesUp && j.offers(j.Planned)
	isReplacedByRequest := j.LastSuccess.After(j.ClaimedAt) && !hasMadeUpOther
	isLastRunOpen := !j.Unscheduled && !isReplacedByRequest
	isFailureOpen := j.LastFailure != nil && !j.LastFailure.MadeUp
	hasLostRuns := slices.ContainsFunc(j.Missed, func(r api.Runs) bool { return !r.MayHaveRun })
	areSkipsMadeUp := j.Request != nil && j.Request.MakesUp && j.Request.Outcome == api.RunSucceeded && !hasLostRuns
	switch {
	case j.Ahead > 0:
		return "stuck"
	case j.Failed && isFailureOpen && isLastRunOpen:
		return "failed"
	case j.Skipped && isLastRunOpen:
		return "skipped"
	case j.LastFailure != nil && (isFailureOpen || hasLostRuns) && now.Sub(j.LastFailure.At) < lossShownFor,
		j.Skips != nil && !areSkipsMadeUp && now.Sub(j.Skips.At) < lossShownFor:
		return "lost a run"
	}
	return ""
}

// offers reports whether an operator may request the run of a planned time.
func (j *job) offers(planned time.Time) bool {
	return slices.ContainsFunc(j.Missed, func(r api.Runs) bool { return !planned.Before(r.First) && !planned.After(r.Last) })
}
