// Package robfigcron runs the jobs of github.com/robfig/cron/v3 once per planned time
// in a whole cluster, although every replica has its own Cron.
//
//	schedule, err := cron.ParseStandard("CRON_TZ=UTC 0 2 * * *")
//	robfigcron.Add(c, node, "nightly report", schedule, cron.FuncJob(report), robfigcron.Options{})
//
// Add the same jobs under the same names and schedules on every replica. The first replica whose clock reaches the
// planned time claims the run by recording that time in the cluster, and the others skip it.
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
// abandons the run, and it may be lost.
//
// A replica that finds a run lost counts it in quorumlock.Stats.Jobs, and logs it to the node's logger. After a failed
// claim, it first checks that no other replica got the run. That check needs a quorum, and permission to call
// quorumlock.Node.Jobs.
//
// A new cluster of instances (quorumlock.Options.Discover) skips the runs that were planned before it began, since an
// earlier cluster may have run them. Options.OnError gets an error for each.
//
// Once a planned time is claimed, no earlier time can be claimed. This matters if a replica's clock is ahead of the
// others by more than the time between two runs. When that replica starts, its first claim jumps over planned times
// that the others have not reached yet, and those runs are lost. If the claimed time is more than five minutes ahead,
// Options.OnError gets quorumlock.ErrTickAhead for each lost run (quorumlock calls a planned time a tick). Correct that
// clock, then call quorumlock.Admin.ForgetJob.
//
// The wrapped job does not receive its planned time.
//
// # Overlapping runs
//
// A run that lasts beyond the next planned time overlaps the next run, which may be on another replica, where
// cron.SkipIfStillRunning and cron.DelayIfStillRunning do not see it. With Options.Singleton, a run holds a lock named
// after the job, with the suffix "#singleton", and is skipped if that lock is already held. The lock of a replica that
// died is freed when its lease expires. A replica that is partitioned for longer than its lease loses the lock while
// its job keeps running. A job that cannot tolerate that, or should wait rather than skip, should take its own lock
// with quorumlock.Node.Do, and pass the fencing token to the store that it writes.
//
// A run that is skipped because the lock is held counts in quorumlock.Stats.Jobs, and does not reach Options.OnError.
//
// Options.OnError is called when the lock is lost during a run, and when a run is skipped because this process is not
// authorized to take the lock or the lock would exceed a quota. A very long lock name is truncated and gets a hash
// suffix.
//
// quorumlock reserves two name prefixes for its fast tier, whose locks are not replicated: "fast/" for those locks, and
// "fast tier/" for internal use. If the job's name begins with either, the lock's name gets the prefix
// "singleton-job/", so that it is an ordinary replicated lock.
//
// # How the planned time is determined
//
// A Cron does not pass the planned time to its jobs. So the job wrapper of [Add] and [Once] takes the schedule
// too, and at each run computes which times have become due since the previous run. The claimed time comes from the
// schedule, and the clock only decides whether it has passed. If a Cron fires twice for one time, as it does when its
// timer is early, or if you run a job manually, no time is due and the job does not run. If a Cron fires so late that
// the next time is due too, the job runs for both, in order. Times more than two seconds in the past are left to other
// replicas, except for the latest. Options.OnError is called if none has claimed them, provided that this process may
// call quorumlock.Node.Jobs.
//
// With [Add], cron.Every and "@every" fire at the multiples of the interval since 1970, however briefly each process
// lives. So "@every 24h" runs at midnight UTC. With [Once], the Cron counts the intervals from its own start, and a run
// claims the latest multiple. A custom cron.Schedule must give all replicas the same times.
//
// # Reading an entry's interval
//
// A cron.ConstantDelaySchedule can only count from the Cron's start. So after [Add], the Entry.Schedule of an interval
// job has another type. Its interval is the distance between two planned times:
//
//	next := entry.Schedule.Next(time.Now())
//	interval := entry.Schedule.Next(next).Sub(next)
//
// If you need the type itself, use [Once]. The job then runs only in a process that outlives the interval.
//
//	c.Schedule(schedule, robfigcron.Once(node, name, schedule, options)(job))
package robfigcron
