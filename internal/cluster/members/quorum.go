package members

import (
	"context"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A replica without a quorum rejects the callers that can fail over to another replica: remote Go clients, and callers
// of the lock service, which serves clients in other languages. This file decides when the quorum counts as lost. Lock
// safety does not depend on this decision. See docs/design/sessions.md for the timing.

// electionWakeups is the number of times that replicas wait for a CPU during an election.
const electionWakeups = 16

// A quorumMonitor holds the state that distinguishes a lost quorum from an ordinary election.
type quorumMonitor struct {
	leaderless chan struct{} // signaled when a group loses its leader

	mu               sync.Mutex      // guards the fields below; acquired before all other locks
	unavailableSince time.Duration   // process uptime since which this replica has lacked a leader or awaited a snapshot, or 0
	ctx              context.Context // canceled when the quorum is lost, and replaced when it is restored
	cancel           context.CancelCauseFunc
}

// noQuorumCtx is the already canceled quorum context of a replica that has never had a quorum.
var noQuorumCtx = func() context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(errs.ErrNoQuorum)
	return ctx
}()

// OnLeaderless is called when a group has lost its leader.
func (m *Monitor) OnLeaderless() { proc.Signal(m.quorum.leaderless) }

// quorumLoop checks the quorum periodically. It checks frequently only during an election, because each check wakes an
// idle replica.
func (m *Monitor) quorumLoop() {
	for undecided := false; ; {
		wait := m.local.Schedule().Until(m.ElectionTimeout)
		if undecided {
			wait = m.ElectionTimeout / 8
		}
		if !m.Sleep(wait, m.quorum.leaderless) {
			return
		}
		_, undecided = m.checkQuorum()
	}
}

// checkQuorum updates and returns the context that is canceled when the quorum is lost. undecided is true if a leader
// is missing but the quorum does not count as lost yet. The caller must not hold m.Mu.
func (m *Monitor) checkQuorum() (quorum context.Context, undecided bool) {
	q := &m.quorum
	q.mu.Lock()
	defer q.mu.Unlock()
	// All is well if every group has a leader that is in contact with a quorum. But a replica that is catching up
	// (waiting for a snapshot) cannot serve calls, and so counts as having no leader.
	if m.local.Manager.AllGroupsInContact() && !m.local.Lag().AwaitsSnapshot {
		if q.unavailableSince = 0; q.ctx.Err() != nil {
			q.ctx, q.cancel = context.WithCancelCause(context.Background())
		}
		return q.ctx, false
	}
	if q.unavailableSince == 0 {
		q.unavailableSince = m.Uptime()
	}
	// Raft's randomized timers run for between two fifths of ElectionTimeout and all of it. So within three fifths of an
	// ElectionTimeout after this replica has lost its leader, the live voters have requested votes too. If this replica
	// has heard from too few voters by then, the quorum is lost. Otherwise the voters may be failing to elect a leader, or
	// following one that this replica cannot reach, so the quorum counts as lost only after two thirds of
	// UnreachableTimeout, which allows for several elections.
	//
	// An election among starved replicas takes longer, and the handshakes of rejected callers would prolong it.
	switch elapsed := m.Uptime() - q.unavailableSince - m.Scheduling.Slack(electionWakeups); {
	case q.ctx.Err() != nil:
	case elapsed >= m.UnreachableTimeout()*2/3, elapsed >= m.ElectionTimeout*3/5 && !m.recentQuorumContact():
		q.cancel(m.NoQuorum())
	}
	return q.ctx, q.ctx.Err() == nil
}

// isQuorum reports whether n voters are a quorum of a group that has total voters.
func isQuorum(n, total int) bool { return 2*n > total }

// recentQuorumContact reports whether a quorum of voters was in contact within the last election timeout.
func (m *Monitor) recentQuorumContact() bool {
	voters, recent := m.Voters(), 0
	for _, r := range voters {
		if !r.LastContact.IsZero() && m.Clock.Since(r.LastContact) < m.ElectionTimeout {
			recent++
		}
	}
	return isQuorum(recent, len(voters))
}

// QuorumContext returns a context that is canceled once this replica knows that it has no quorum. The caller must not
// hold m.Mu.
func (m *Monitor) QuorumContext() context.Context {
	if !m.local.Manager.Started() { // the replica has no ID yet
		return noQuorumCtx
	}
	q := &m.quorum
	q.mu.Lock()
	quorum := q.ctx
	q.mu.Unlock()
	if quorum.Err() != nil { // the outage may have ended since the last check
		quorum, _ = m.checkQuorum()
	}
	return quorum
}

// WithQuorum derives a context that is also canceled when the quorum is lost.
func (m *Monitor) WithQuorum(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	quorum := m.QuorumContext()
	if quorum.Err() != nil {
		cancel(m.NoQuorum())
	}
	stop := context.AfterFunc(quorum, func() { cancel(context.Cause(quorum)) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}
