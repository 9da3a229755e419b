// Package asynqlock enqueues the periodic tasks of github.com/hibiken/asynq once per
// planned time in a whole cluster, although every replica has its own scheduler.
//
//	s := asynqlock.NewScheduler(node, asynq.RedisClientOpt{Addr: "redis:6379"}, asynqlock.Options{})
//	_, err := s.Register("nightly report", "0 2 * * *", asynq.NewTask("report", nil))
//	err = s.Start()
//
// Register the same tasks under the same names on every replica. Only the leader
// enqueues. A new leader first enqueues what was missed in between.
//
// # What is promised
//
// At most one task is ever enqueued for each name and planned time: with clocks that
// differ, if the leader dies at that moment, and after restarts. This rests on a
// claim of the planned time. Leadership only saves the others the work. No time is
// missed as long as a majority of the replicas lives, a new leader follows within
// Options.CatchUp, Redis accepts the task, and the leader does not die between claim
// and enqueuing.
//
// A request whose answer is lost is sent again. Redis stores a receipt in the same
// script that enqueues the task, so the repetition enqueues nothing, even if the task
// has been processed meanwhile. A receipt is a small key, "asynq:{queue}:receipt:...",
// that expires after Options.Patience and one hour. Redis must not evict it earlier:
// use the maxmemory-policy noeviction.
//
// asynq may run an enqueued task more than once, after an error or when a server
// dies. The task's id consists of the name and the planned time, and is the same each
// time: see TaskID.
//
// # What is not
//
// If a leader claims a planned time and dies before it enqueues the task, no replica
// enqueues it. A time may be lost if no majority answers within Options.Patience, and
// is lost if Redis does not accept the task within it. If the clock of a leader is
// ahead of the next leader's, the next one waits until its own clock reaches times
// that were not claimed. If a clock jumps far ahead, all times up to its reading are
// lost. PostEnqueueFunc then gets quorumlock.ErrTickAhead for each: correct that
// clock, then call quorumlock.Admin.ForgetJob. An asynq.PeriodicTaskManager creates
// its own scheduler, which does not use this package.
//
// # How the planned time is known
//
// asynq's scheduler enqueues the same task each time, with fixed options, and does
// not pass the planned time. So this package registers a stand-in with a blank task
// id, which asynq refuses to enqueue. asynq's PreEnqueueFunc signals that it is due.
// The schedule then gives the times that have come since, and the real task is
// enqueued for each, with an id that contains the time. The clock only decides
// whether a time is past. Inspector.SchedulerEntries shows when the stand-ins are
// due. There is no history of enqueued tasks.
//
// The times of "@every" count from each scheduler's own start. They are mapped to the
// multiples of the interval since 1970, so there is one task per interval.
package asynqlock
