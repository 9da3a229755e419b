// Package gocronlock runs the jobs of github.com/go-co-op/gocron/v2 once per planned
// time in a whole cluster, although every replica has its own scheduler.
//
//	s, err := gocronlock.NewScheduler(node, gocronlock.Options{})
//	_, err = s.NewJob(gocron.CronJob("CRON_TZ=UTC 0 2 * * *", false), gocron.NewTask(report), gocron.WithName("nightly report"))
//	s.Start()
//
// Start the same jobs under the same names on every replica. The first replica whose clock reaches the planned time
// claims the run by recording that time in the cluster, and the others skip it.
//
// # Guarantees
//
// There is at most one run for each job and planned time in the whole cluster, even if the clock skew exceeds the job's
// duration, if the leader dies, and across restarts. No run is missed as long as a quorum of replicas is up and one
// running replica reaches the planned time.
//
// # Limitations
//
// If a replica claims a run and dies, no replica runs it. If no quorum responds within Options.Patience, the replica
// abandons the run, and it may be lost. gocron plans a job's next run only once the claim for the current one has
// returned, and skips planned times that pass meanwhile. The election of a new Raft leader takes about a second, so
// this matters for jobs that run every second.
//
// A replica that finds a run lost counts it in quorumlock.Stats.Jobs, and logs it to the node's logger. After a failed
// claim, it first checks that no other replica got the run. That check needs a quorum, and permission to call
// quorumlock.Node.Jobs.
//
// A new cluster of instances (quorumlock.Options.Discover) skips the runs that were planned before it began, since an
// earlier cluster may have run them. That includes the immediate start of an interval job, until the next multiple of
// the interval. Options.OnError gets an error for each, which does not match ErrTaken.
//
// If gocron passes over planned times, during a slow claim or at a concurrency limit, and no replica has claimed them,
// Options.OnError is called at the job's next run. That needs permission to call quorumlock.Node.Jobs, and does not
// apply to gocron.WithIntervalFromCompletion or to a singleton job with gocron.LimitModeReschedule.
//
// Once a planned time is claimed, no earlier time can be claimed. This matters if a replica's clock is ahead of the
// others by more than the time between two runs. When that replica starts, its first claim jumps over planned times
// that the others have not reached yet, and those runs are lost. If the claimed time is more than five minutes ahead,
// Options.OnError gets quorumlock.ErrTickAhead for each lost run (quorumlock calls a planned time a tick). Correct that
// clock, then call quorumlock.Admin.ForgetJob.
//
// # Singleton jobs
//
// gocron.WithSingletonMode applies across the whole cluster, also as a global job option. The replica that has claimed
// a run holds a lock named after the job, with the suffix "#singleton", during the run. If that lock is already held,
// gocron.LimitModeReschedule skips the run. With gocron.LimitModeWait the run waits, and is lost if its scheduler stops
// first. The lock of a replica that died is freed when its lease expires. A replica that is partitioned for longer than
// its lease loses the lock while its job keeps running, so the next run may overlap it. A job that cannot tolerate that
// should take its own lock with quorumlock.Node.Do, and pass the fencing token to the store that it writes.
//
// A run that is skipped because the lock is held counts in quorumlock.Stats.Jobs, and does not reach Options.OnError.
//
// Options.OnError is called when the lock is lost during a run, and when a run is skipped because this process is not
// authorized to take the lock or the lock would exceed a quota. The lock counts toward quotas like any other. A very
// long lock name is truncated and gets a hash suffix.
//
// quorumlock reserves two name prefixes for its fast tier, whose locks are not replicated: "fast/" for those locks, and
// "fast tier/" for internal use. If the job's name begins with either, the lock's name gets the prefix
// "singleton-job/", so that it is an ordinary replicated lock.
//
// # How the planned time is determined
//
// gocron passes only the job's name to its Locker. So the scheduler that NewScheduler returns tracks its jobs, and its
// Locker gets the planned times from gocron.Job.NextRuns. A run claims the latest planned time that is due. The current
// time only decides which planned time is due. The claim records the planned time, never the current time. Times that
// pass while a scheduler is stopped are left to the other replicas. Runs of one job that have queued up on a replica
// under gocron.LimitModeWait are merged into one.
//
// A gocron.DurationJob and the crontab "@every" fire at the multiples of the interval since 1970, however briefly each
// process lives. So a job with an interval of 24 hours runs at midnight UTC. All replicas must use the same interval.
// Some options choose other times. Such a run claims the multiple before it, so no interval has two runs:
//
//   - gocron.WithStartImmediately fires at each start, and counts the intervals from there.
//   - gocron.WithStartDateTime and WithStartDateTimePast count from the given time. Give all replicas the same one. If
//     it depends on a process's own start, the process may end before its first run.
//   - gocron.WithIntervalFromCompletion counts from the replica's own last run, and uses the multiples until it has one.
//   - gocron.WithLimitedRuns(1) makes the job a timer. It fires one whole interval after it was added or its scheduler
//     started, so the process must live that long. A job with a higher limit fires at the multiples.
//
// A gocron.OneTimeJob claims only the times that it was given, so give all replicas the same ones. A late start with
// gocron.WithStartAtGrace claims the latest of them that has passed.
//
// If you install a custom cron parser with gocron.WithCronImplementation, its schedules other than "@every" must give
// all replicas the same times.
//
// NewJob refuses jobs whose planned times would differ between replicas: gocron.DurationRandomJob,
// gocron.OneTimeJobStartImmediately, and gocron.DailyJob, WeeklyJob and MonthlyJob with an interval above 1. It also
// refuses a schedule that depends on time.Local and would plan other times in UTC.
//
// Unplanned runs, by Job.RunNow or gocron.WithStartImmediately, are skipped, with these exceptions. RunNow may start a
// planned run that is less than five seconds away, or one that gocron has skipped because of a concurrency limit. The
// immediate start of a DurationJob or an "@every" job claims the one run of the current interval, and that of a
// OneTimeJob counts as a late start. Use gocron.NewScheduler for jobs that should run on every replica.
package gocronlock
