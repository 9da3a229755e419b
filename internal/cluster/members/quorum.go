package members

import (
	"context"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A replica without a quorum sends away the callers that can use another one: clients, and callers of the lock service. This
// file decides when. No lock depends on the decision. The timing is in docs/design/sessions.md.

// A quorumMonitor tells a lost quorum from an election.
type quorumMonitor struct {
	leaderless chan struct{} // has a token when a group has lost its leader

	mu    sync.Mutex      // taken before all other locks
	since time.Duration   // as Env.Age counts: the first check that found no leader; 0 while there is one
	ctx   context.Context // ends with the quorum, and is replaced when that is back
	lose  context.CancelCauseFunc
}

// ended is the quorum of a replica that has never had one.
var ended = func() context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(errs.ErrNoQuorum)
	return ctx
}()

// OnLeaderless is called when a group has lost its leader.
func (mon *Monitor) OnLeaderless() { proc.Signal(mon.quorum.leaderless) }

// quorumLoop checks often only during an election, since an idle replica wakes for each check.
func (mon *Monitor) quorumLoop() {
	for undecided := false; ; {
		wait := mon.ElectionTimeout
		if undecided {
			wait /= 8
		}
		if !mon.Sleep(wait, mon.quorum.leaderless) {
			return
		}
		_, undecided = mon.checkQuorum()
	}
}

// checkQuorum returns the context of the quorum, and whether a leader is missing without a verdict yet. Env.Mu is not held.
func (mon *Monitor) checkQuorum() (quorum context.Context, undecided bool) {
	m := &mon.quorum
	m.mu.Lock()
	defer m.mu.Unlock()
	if mon.local.Holder.HearsLeaders() && !mon.local.Host().CatchingUp() { // one that waits for a snapshot can answer no call
		if m.since = 0; m.ctx.Err() != nil {
			m.ctx, m.lose = context.WithCancelCause(context.Background())
		}
		return m.ctx, false
	}
	if m.since == 0 {
		m.since = mon.Age()
	}
	// Within half an election timeout all that are alive ask for votes, and so are heard. A majority that elects nobody, or
	// follows a leader that this replica cannot reach, gets the time for several elections.
	switch missed := mon.Age() - m.since; {
	case m.ctx.Err() != nil:
	case missed >= mon.LossTimeout()*2/3, missed >= mon.ElectionTimeout/2 && !mon.hearsMajority():
		m.lose(mon.NoQuorum())
	}
	return m.ctx, m.ctx.Err() == nil
}

// isQuorum reports whether n voters are a quorum of a group that has total voters.
func isQuorum(n, total int) bool { return 2*n > total }

// hearsMajority reports whether most voters were heard within an election timeout.
func (mon *Monitor) hearsMajority() bool {
	voters, heard := mon.Voters(), 0
	for _, r := range voters {
		if !r.LastContact.IsZero() && mon.Clock.Since(r.LastContact) < mon.ElectionTimeout {
			heard++
		}
	}
	return isQuorum(heard, len(voters))
}

// QuorumContext returns a context that ends once this replica knows that it has no quorum.
// Env.Mu is not held.
func (mon *Monitor) QuorumContext() context.Context {
	if !mon.local.Holder.Started() { // without an id
		return ended
	}
	m := &mon.quorum
	m.mu.Lock()
	quorum := m.ctx
	m.mu.Unlock()
	if quorum.Err() != nil { // nobody is refused for an outage that has ended since the last check
		quorum, _ = mon.checkQuorum()
	}
	return quorum
}

// WithQuorum implements link.WithQuorum.
func (mon *Monitor) WithQuorum(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	quorum := mon.QuorumContext()
	if quorum.Err() != nil {
		cancel(mon.NoQuorum())
	}
	stop := context.AfterFunc(quorum, func() { cancel(context.Cause(quorum)) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}
