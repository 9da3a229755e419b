// Package gocronlock runs the jobs of github.com/go-co-op/gocron/v2 once per planned
// time in a whole cluster, although every replica has its own scheduler.
//
//	s, err := gocronlock.NewScheduler(node, gocronlock.Options{})
//	_, err = s.NewJob(gocron.CronJob("0 2 * * *", false), gocron.NewTask(report), gocron.WithName("nightly report"))
//	s.Start()
//
// Start the same jobs under the same names on every replica. The first replica whose
// clock reaches the planned time claims the run, and the others skip it.
//
// # What is promised
//
// There is at most one run for each job and planned time in the whole cluster, ever:
// with clocks that differ by more than a job takes, if the leader dies, and after
// restarts. No run is missed as long as a majority of the replicas lives and one
// running replica reaches the planned time.
//
// # What is not
//
// If a replica claims a run and dies, no replica runs it. If no majority answers
// within Options.Patience, the replica gives the run up, and it may be lost. gocron
// plans a job's next run when the claim for this one is answered, and skips planned
// times that pass meanwhile. The election of a new leader takes about a second, so
// this matters for jobs that run every second. A claim covers all earlier planned
// times. So if the clock of a replica is ahead of the others' by more than the time
// between two runs, the runs before its first claim after a start are lost. If it was
// ahead by more than five minutes, Options.OnError gets quorumlock.ErrTickAhead for
// each run: correct that clock, then call quorumlock.Admin.ForgetJob.
//
// # Singleton jobs
//
// gocron.WithSingletonMode holds in the whole cluster, also as a global job option.
// The replica that has claimed a run holds the lock name + "#singleton" while it
// runs. If the lock is held, the run is skipped with gocron.LimitModeReschedule. With
// gocron.LimitModeWait it waits, and is lost if its scheduler stops first. The lock of
// a replica that died is free when its lease ends. A replica that is cut off for
// longer than its lease loses the lock while its job runs on, and the next run may
// overlap it. A job that must exclude that takes a lock itself, with
// quorumlock.Node.Do, and passes the token to what it writes.
//
// Options.OnError is told when the lock is lost during a run. It is also told when
// the lock is denied or exceeds a quota. The job then runs without it, and may overlap
// a run on another replica. The lock counts towards quotas like any other. A very long
// name is cut and gets a hash. So that the lock is a strict one, that of a job under
// "fast/" or "fast tier/" begins with "singleton-job/".
//
// # How the planned time is known
//
// gocron passes only the name of the job to its Locker. So the scheduler that
// NewScheduler returns remembers its jobs, and its Locker asks the job for its
// planned times (gocron.Job.NextRuns). A run claims the latest of them that has come.
// The clock only decides which that is. Its reading is never part of the claim. Times
// that pass while a scheduler is stopped are left to the other replicas. Runs of one
// job that have queued up on a replica, under gocron.LimitModeWait, become one.
//
// The times of a gocron.DurationJob and of the crontab "@every" count from each
// scheduler's own start. Their tick is the interval since 1970 that contains the
// planned time. A scheduler plans one run in each interval, so there is one run per
// interval in the cluster. All replicas must use the same interval. Any other schedule
// of a gocron.WithCronImplementation must give all replicas the same times.
//
// NewJob refuses jobs whose planned times would differ between replicas:
// gocron.DurationRandomJob, and gocron.DailyJob, WeeklyJob and MonthlyJob with an
// interval above 1. Unplanned runs, by Job.RunNow or gocron.WithStartImmediately, are
// skipped, with two exceptions. RunNow may start a planned run that is less than five
// seconds away, or one that gocron has skipped at a limit. An interval job that starts
// immediately takes the run of the current interval. Use gocron.NewScheduler for jobs
// that should run on every replica.
package gocronlock
