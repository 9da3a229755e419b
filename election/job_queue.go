package election

import (
	"context"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/cron"
	"github.com/quorumlock/quorumlock/sessions"
)

// jobStandbys is how many processes wait for a job's lock behind a run, to take over if its process dies. Each waiter
// costs two log entries, so the other processes only read the job's record from time to time.
const jobStandbys = 2

// A jobQueue decides whether this process waits for a job's lock. A wrong decision costs only time or log entries.
// A jobQueue lasts from one planned time until the job is idle again.
type jobQueue struct {
	node        *quorumlock.Node
	lock        string
	atLeastOnce bool

	hasHeldLock bool // since the last call of nextCheck
	checks      backoff.Exponential
}

func newJobQueue(node *quorumlock.Node, job string, atLeastOnce bool) *jobQueue {
	return &jobQueue{
		node: node, lock: job + cron.LockSuffix, atLeastOnce: atLeastOnce,
		checks: backoff.Exponential{Min: 2 * time.Second, Max: 8 * time.Second},
	}
}

// shouldJoin reports whether this process is needed to carry out a plan. It writes no log entry.
func (q *jobQueue) shouldJoin(ctx context.Context, plan *cron.Plan) bool {
	isFirstToRun := plan.Claim != 0 && plan.Abandoned.Run == 0
	mustRegister := plan.Registration != cron.Registration{} // the waiters may have another schedule
	if isFirstToRun || mustRegister {
		return true
	}
	lock, err := q.node.Describe(ctx, q.lock)
	if err != nil {
		return true // this process may lack only the permission to read; Acquire reports any other problem
	}
	wanted := jobStandbys
	if q.hasHeldLock { // leave the place to another process, or the same few would make all retries
		wanted--
	}
	// A process that stops hands its retry to the newest process, which must therefore wait.
	return len(lock.Waiters) < wanted || q.atLeastOnce && q.mayBeNewest(lock.Waiters)
}

// mayBeNewest reports whether no waiter is known to have started after this process. Instances and other clients are numbered
// in the order in which they start. A replica's ID says nothing about its age, but there are only a few replicas.
func (q *jobQueue) mayBeNewest(waiters []quorumlock.Waiter) bool {
	self := impl(q.node).SessionManager().ID().Replica
	isNewer := func(w quorumlock.Waiter) bool { return w.Replica > self }
	return !sessions.IsClient(self) || !slices.ContainsFunc(waiters, isNewer)
}

// nextCheck returns after what time a process that has not joined plans again.
func (q *jobQueue) nextCheck() time.Duration {
	q.hasHeldLock = false
	return q.checks.Next()
}
