// Package asynqlock enqueues the periodic tasks of github.com/hibiken/asynq once per
// planned time in a whole cluster, although every replica has its own scheduler.
//
//	s := asynqlock.NewScheduler(node, asynq.RedisClientOpt{Addr: "redis:6379"}, asynqlock.Options{})
//	_, err := s.Register("nightly report", "0 2 * * *", asynq.NewTask("report", nil))
//	err = s.Start()
//
// Register the same tasks under the same names on every replica. Only the leader enqueues. A new leader first enqueues
// the tasks that were missed during the failover.
//
// # Guarantees
//
// At most one task is ever enqueued for each name and planned time, even with clock skew, if the leader dies at that
// moment, and across restarts. This is enforced by claiming the planned time in the cluster
// (quorumlock.Node.ClaimTime). The guarantee does not depend on leadership, which only spares the other replicas from
// attempting each claim. No planned time is missed as long as a quorum of replicas is up, a new leader takes over
// within Options.CatchUp, Redis accepts the task, and the leader does not die between claiming and enqueuing.
//
// A request whose reply is lost is retried. The script that enqueues the task also stores a receipt in Redis, so the
// retry enqueues nothing, even if the task has been processed meanwhile. A receipt is a small key,
// "asynq:{queue}:receipt:...", that expires after Options.Patience plus one hour. Redis must not evict it earlier: use
// the maxmemory-policy noeviction.
//
// asynq may run an enqueued task more than once, after an error or when a server dies. The task's ID consists of the
// name and the planned time, and is the same for each attempt: see TaskID.
//
// # Limitations
//
// If a leader claims a planned time and dies before it enqueues the task, no replica enqueues it. A planned time may be
// lost if no quorum responds within Options.Patience, and is lost if Redis does not accept the task within that time.
// If a leader's clock is ahead of the next leader's, the next leader waits until its own clock reaches times that are
// still unclaimed. A new leader does not catch up on times before its own call of Register, by its own clock.
//
// A replica that finds a run lost counts it in quorumlock.Stats.Jobs, and logs it to the node's logger. After a failed
// claim, it first checks that no other replica got the run. That check needs a quorum, and permission to call
// quorumlock.Node.Jobs.
//
// A new cluster of instances (quorumlock.Options.Discover) skips the runs that were planned before it began, since an
// earlier cluster may have run them. PostEnqueueFunc gets an error for each. It also gets one when a leader passes over
// unclaimed times that are older than Options.CatchUp, provided that the process may call quorumlock.Node.Jobs.
//
// If a leader's clock jumps far ahead, that leader claims a planned time in the future, and no earlier time can be
// claimed afterward. PostEnqueueFunc then gets quorumlock.ErrTickAhead for each lost time (quorumlock calls a planned
// time a tick). Correct that clock, then call quorumlock.Admin.ForgetJob with the task's name.
//
// An asynq.PeriodicTaskManager creates its own scheduler, which does not use this package.
//
// # How the planned time is determined
//
// asynq's scheduler enqueues the same task each time, with fixed options, and does not pass the planned time. So this
// package registers a placeholder task. Its ID is deliberately blank, so asynq refuses to enqueue it. asynq's
// PreEnqueueFunc signals that the placeholder is due. This package then computes from the cronspec which times have
// become due since the last signal, and enqueues the real task for each, with an ID that contains the time. The clock
// only decides whether a time has passed. Inspector.SchedulerEntries shows when the placeholders are due. asynq's
// history of each entry's enqueued tasks stays empty, because placeholders are never enqueued.
//
// An "@every" task is enqueued at the multiples of the interval since 1970, however briefly each process lives. So
// "@every 24h" is due at midnight UTC. Inspector.SchedulerEntries shows other times for it, since asynq counts from its
// own start.
package asynqlock
