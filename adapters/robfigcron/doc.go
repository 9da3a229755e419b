// Package robfigcron runs the jobs of github.com/robfig/cron/v3 once per planned time
// in a whole cluster, although every replica has its own Cron.
//
//	schedule, err := cron.ParseStandard("0 2 * * *")
//	robfigcron.Add(c, node, "nightly report", schedule, cron.FuncJob(report), robfigcron.Options{})
//
// Add the same jobs under the same names and schedules on every replica. The first
// replica whose clock reaches the planned time claims the run, and the others skip
// it.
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
// within Options.Patience, the replica gives the run up, and it may be lost. A claim
// covers all earlier planned times. So if the clock of a replica is ahead of the
// others' by more than the time between two runs, the runs before its first claim
// after a start are lost. If it was ahead by more than five minutes, Options.OnError
// gets quorumlock.ErrTickAhead for each run: correct that clock, then call
// quorumlock.Admin.ForgetJob. The wrapped job does not receive its planned time.
//
// # Runs that overlap
//
// A run that lasts beyond the next planned time overlaps the next run, which may be on
// another replica, where cron.SkipIfStillRunning and cron.DelayIfStillRunning do not
// see it. With Options.Singleton, a run holds the lock name + "#singleton", and is
// skipped if that is held. The lock of a replica that died is free when its lease ends.
// A replica that is cut off for longer than its lease loses the lock while its job runs
// on. A job that must exclude that, or should wait, takes a lock itself, with
// quorumlock.Node.Do, and passes the token to what it writes.
//
// Options.OnError is told when the lock is lost during a run, and when a run is skipped
// because the lock is denied or exceeds a quota. A very long name is cut and gets a
// hash. So that the lock is a strict one, that of a job under "fast/" or "fast tier/"
// begins with "singleton-job/".
//
// # How the planned time is known
//
// A Cron does not pass the planned time to its jobs. So Once has the schedule too,
// and asks it at each run which times have come since the last one. The claimed time
// comes from the schedule. The clock only decides whether it is past. If a Cron fires
// twice for one time, as it does when its timer is early, or if you run a job by
// hand, no time has come and the job does not run. If a Cron fires so late that the
// next time has come too, the job runs for both, one after the other. Times that came
// more than two seconds ago are left to others, except the latest.
//
// The times of cron.Every and "@every" count from each Cron's own start. Their tick
// is the latest multiple of the interval since 1970. A Cron fires once between two of
// them, so there is one run per interval in the cluster. A cron.Schedule of your own
// must give all replicas the same times.
package robfigcron
