package election

import (
	"context"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/sessions"
)

// jobStandbys is how many processes wait for a job's lock behind a run, to take over if its process dies. Each waiter
// costs two log entries, so the other processes only read the job's record from time to time.
const jobStandbys = 2

// A queueChoice is what this process did about the job's lock after a plan.
type queueChoice int

const (
	noChoice queueChoice = iota // the job has been idle
	joined                      // it joined the queue, and its turn is over
	declined                    // it left the work to other processes
)

// A jobQueue decides whether this process waits for a job's lock. A wrong decision costs only time or log entries.
type jobQueue struct {
	node        *quorumlock.Node
	lock        string
	atLeastOnce bool

	lastChoice queueChoice
	sawNewer   bool // when this process last read the queue, a waiter had started later than it
	checks     backoff.Exponential
}

func newJobQueue(node *quorumlock.Node, job string, atLeastOnce bool) *jobQueue {
	return &jobQueue{
		node: node, lock: job + cron.LockSuffix, atLeastOnce: atLeastOnce,
		checks: backoff.Exponential{Min: 2 * time.Second, Max: 8 * time.Second},
	}
}

// reset is called when the job has been idle.
func (q *jobQueue) reset() {
	q.lastChoice = noChoice
	q.checks.Reset()
}

// shouldJoin reports whether this process is needed to carry out a plan. It writes no log entry.
func (q *jobQueue) shouldJoin(ctx context.Context, plan *cron.Plan) bool {
	// The waiters may stop, or have another schedule, and a run must not be late because of that.
	isRunDue := plan.Claim != 0
	mustRegister := plan.Registration != cron.Registration{}
	if isRunDue || mustRegister {
		return true
	}
	lock, err := q.node.Describe(ctx, q.lock)
	if err != nil {
		return true // this process may lack only the permission to read; Acquire reports any other problem
	}
	wanted := jobStandbys
	if q.lastChoice == joined { // leave the place to another process, or the same few would make all retries
		wanted--
	}
	// A process that stops hands its retry to the newest process, which must therefore wait.
	waitsAsNewest := q.atLeastOnce && q.mayBeNewest(lock.Waiters)
	return waitsAsNewest || len(lock.Waiters) < wanted
}

// mayBeNewest reports whether no waiter is known to have started after this process. Instances and other clients are numbered
// in the order in which they start. A replica's ID says nothing about its age, but there are only a few replicas.
func (q *jobQueue) mayBeNewest(waiters []quorumlock.Waiter) bool {
	self := door.Core(q.node).SessionManager().ID().Replica
	if !sessions.IsClient(self) {
		return true
	}
	// A newer process that waited behind the last run is probably about to join, so give it the time of one check.
	sawNewerBefore := q.sawNewer
	q.sawNewer = slices.ContainsFunc(waiters, func(w quorumlock.Waiter) bool { return w.Replica > self })
	return !q.sawNewer && !sawNewerBefore
}

// recordTurn records that this process has joined the queue, and that its turn is over.
func (q *jobQueue) recordTurn() { q.lastChoice = joined }

// decline records that this process has not joined the queue, and returns after what time it plans again.
func (q *jobQueue) decline() time.Duration {
	q.lastChoice = declined
	return q.checks.Next()
}
