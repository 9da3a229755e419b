package quorumlock

import (
	"context"
	"sync"
	"time"
)

// A replica without a quorum sends away the callers that can use another one: clients, and callers of the lock service. This
// file decides when. No lock depends on the decision. The timing is in docs/design/outages-and-shutdown.md.

// A quorumMonitor tells a lost quorum from an election.
type quorumMonitor struct {
	leaderless chan struct{} // has a token when a group has lost its leader

	mu    sync.Mutex      // taken before all other locks
	since time.Duration   // as Node.age counts: the first look that found no leader; 0 while there is one
	ctx   context.Context // ends with the quorum, and is replaced when that is back
	lose  context.CancelCauseFunc
}

// onLeaderless is called when a group has lost its leader.
func (n *monitor) onLeaderless() { nudge(n.quorum.leaderless) }

// quorumLoop looks often only during an election, since an idle replica wakes for each look.
func (n *monitor) quorumLoop() {
	for undecided := false; ; {
		wait := n.ElectionTimeout
		if undecided {
			wait /= 8
		}
		if !n.later(wait, n.quorum.leaderless) {
			return
		}
		_, undecided = n.lookForQuorum()
	}
}

// lookForQuorum returns the context of the quorum, and whether a leader is missing without a verdict yet. n.mu is not held.
func (n *monitor) lookForQuorum() (quorum context.Context, undecided bool) {
	m := &n.quorum
	m.mu.Lock()
	defer m.mu.Unlock()
	if n.local.holder.hearsLeaders() {
		if m.since = 0; m.ctx.Err() != nil {
			m.ctx, m.lose = context.WithCancelCause(context.Background())
		}
		return m.ctx, false
	}
	if m.since == 0 {
		m.since = n.age()
	}
	// Within half an election timeout all that are alive ask for votes, and so are heard. A majority that elects nobody, or
	// follows a leader that this replica cannot reach, gets the time for several elections.
	switch missed := n.age() - m.since; {
	case m.ctx.Err() != nil:
	case missed >= n.patience()*2/3, missed >= n.ElectionTimeout/2 && !n.hearsMajority():
		m.lose(n.noQuorum())
	}
	return m.ctx, m.ctx.Err() == nil
}

// hearsMajority reports whether most voters were heard within an election timeout.
func (n *monitor) hearsMajority() bool {
	voters, heard := n.voters(), 0
	for _, r := range voters {
		if !r.LastContact.IsZero() && n.clk.Since(r.LastContact) < n.ElectionTimeout {
			heard++
		}
	}
	return 2*heard > len(voters)
}

// quorumContext returns a context that ends once this replica knows that it has no quorum.
// n.mu is not held.
func (n *monitor) quorumContext() context.Context {
	m := &n.quorum
	m.mu.Lock()
	quorum := m.ctx
	m.mu.Unlock()
	if quorum.Err() != nil { // nobody is refused for an outage that has ended since the last look
		quorum, _ = n.lookForQuorum()
	}
	return quorum
}

// withQuorum implements link.WithQuorum.
func (n *monitor) withQuorum(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	quorum := n.quorumContext()
	if quorum.Err() != nil {
		cancel(n.noQuorum())
	}
	stop := context.AfterFunc(quorum, func() { cancel(context.Cause(quorum)) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}
