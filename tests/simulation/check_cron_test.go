package simulation

import (
	"slices"
	"time"
)

// cronRunsAreExclusive: the attempts of a job do not overlap, their tokens grow, and only AtLeastOnce repeats a run.
func (k *checker) cronRunsAreExclusive() {
	for _, j := range k.CronJobs {
		for i, b := range j.Attempts {
			for _, a := range j.Attempts[:i] {
				isWrong := a.Until > b.From || a.Token >= b.Token || a.Planned == b.Planned && !j.AtLeastOnce
				if isWrong && !k.maybeSplitAt(a.From) && !k.maybeSplitAt(b.From) {
					k.report("%s: %+v, and then %+v", j.Name, *a, *b)
				}
			}
		}
	}
}

// cronLimitsHold: no attempt begins after its deadline, and no cluster exceeds the limit on attempts.
func (k *checker) cronLimitsHold() {
	for _, j := range k.CronJobs {
		if j.MaxAttempts == 0 {
			continue
		}
		for i, b := range j.Attempts {
			earlier := 0
			for _, a := range j.Attempts[:i] {
				if a.Planned == b.Planned && k.isOneCluster(a.From, b.From) {
					earlier++
				}
			}
			isLate := b.Late.Truncate(time.Millisecond) > j.Deadline+k.agreedTimeDriftAt(b.From)
			if earlier >= j.MaxAttempts || isLate {
				k.report("%s: %+v, after %d attempts", j.Name, *b, earlier)
			}
		}
	}
}

// cronShutdownsAreNoDeaths: nobody takes an attempt for a death if a successful Shutdown has ended its hold.
func (k *checker) cronShutdownsAreNoDeaths() {
	for _, j := range k.CronJobs {
		for _, own := range j.Reports {
			life := k.lives[own.Life]
			if !j.AtLeastOnce || own.Attempt == 0 || !own.IsShutdown || !life.Clean {
				continue
			}
			for _, other := range j.Reports {
				isSameAttempt := other.Last == own.Last && other.Attempt == own.Attempt
				isSameCluster := !k.foundedBetween(own.Last, max(own.At, other.At)) && !k.maybeSplitAt(other.At)
				if other.IsDeath && isSameAttempt && isSameCluster {
					k.report("%s: %s has shut down, but %+v", j.Name, own.Life, other)
				}
			}
		}
	}
}

// cronUnknownRunsAreUnknown: a process that has run a job reports each later miss as a skip, which raises an alert.
func (k *checker) cronUnknownRunsAreUnknown() {
	for _, j := range k.CronJobs {
		for _, r := range j.Reports {
			knewTheJob := slices.ContainsFunc(j.Attempts, func(a *CronAttempt) bool { return a.Life == r.Life && a.From+r.Lead < r.Last })
			if r.IsUnknown && knewTheJob {
				k.report("%s: a skip is hidden in %+v", j.Name, r)
			}
		}
	}
}

// cronRunsAreMadeUp: a run is given up only for a later one, after its deadline, or by default if an earlier cluster may have begun it.
func (k *checker) cronRunsAreMadeUp() {
	for _, j := range k.CronJobs {
		if !j.isFinished() {
			k.report("%s: nothing became of the run at %v", j.Name, j.Final)
		}
		for _, r := range j.Reports {
			isReplaced := slices.ContainsFunc(j.Planned, func(later moment) bool { return r.Last < later && later <= r.At+r.Lead })
			isLate := j.Deadline > 0 && r.Last+j.Deadline < r.At+r.Lead
			if r.IsSkip && !isReplaced && !isLate && (j.AtLeastOnce || !k.foundedBetween(r.Last, r.At) && !k.predatesJob(j, r)) {
				k.report("%s: no reason for %+v", j.Name, r)
			}
		}
	}
}

// cronCallsKeepPlanning: no process drops out of a job. The other checks miss that, as long as another process runs the job.
func (k *checker) cronCallsKeepPlanning() {
	for _, j := range k.CronJobs {
		if len(j.Stuck) > 0 {
			k.report("%s: no longer planned by %v", j.Name, j.Stuck)
		}
	}
}

// predatesJob reports whether r is of one run before its process called election.Cron, in a young cluster that has not run the job.
// The job may be new then, so that process leaves the run to the older ones.
func (k *checker) predatesJob(j *CronJob, r CronReport) bool {
	return r.First == r.Last && r.Last <= r.Began && slices.ContainsFunc(k.Foundings, func(at moment) bool {
		return at <= r.Last && r.Began < at+k.Plan.TTL+10*time.Minute &&
			!slices.ContainsFunc(j.Attempts, func(a *CronAttempt) bool { return at <= a.From && a.From < r.At })
	})
}

// cronMissesAreReported: each run succeeds or is reported, if a cluster or a process has known the job before and after it.
func (k *checker) cronMissesAreReported() {
	for _, j := range k.CronJobs {
		for _, planned := range j.Planned {
			if !j.hasSucceeded(planned) && !j.isReported(planned) && k.canKnowOf(j, planned) {
				k.report("%s: nobody heard of the run at %v", j.Name, planned)
			}
		}
	}
}

func (k *checker) canKnowOf(j *CronJob, planned moment) bool {
	return slices.ContainsFunc(j.Attempts, func(after *CronAttempt) bool {
		// A process dates its start by its monotonic clock, since the wall clock may have been set.
		hadBegun := k.Plan.atMost(after.From-planned) < after.From-k.lives[after.Life].Begun
		return after.Planned > planned && (hadBegun && k.lives[after.Life].Kind == kindInstance ||
			slices.ContainsFunc(j.Attempts, func(before *CronAttempt) bool {
				return before.Planned <= planned && !k.foundedBetween(before.From, after.From)
			}))
	})
}

// foundedBetween reports whether a founding with its grace period overlaps a span.
func (k *checker) foundedBetween(from, to moment) bool {
	return slices.ContainsFunc(k.Foundings, func(at moment) bool { return at <= to && from <= at+k.Plan.TTL })
}
