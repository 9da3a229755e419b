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

// newQuorumMonitor returns nil unless the options are those of a replica.
func newQuorumMonitor(o *Options) *quorumMonitor {
	if o.up != nil || o.slot != nil {
		return nil
	}
	m := &quorumMonitor{leaderless: make(chan struct{}, 1)}
	m.ctx, m.lose = context.WithCancelCause(context.Background())
	return m
}

// quorumLoop looks often only during an election, since an idle replica wakes for each look.
func (n *Node) quorumLoop() {
	for undecided := false; ; {
		wait := n.opts.ElectionTimeout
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
func (n *Node) lookForQuorum() (quorum context.Context, undecided bool) {
	m := n.quorum
	m.mu.Lock()
	defer m.mu.Unlock()
	if n.hearsLeaders() {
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
	case missed >= n.patience()*2/3, missed >= n.opts.ElectionTimeout/2 && !n.hearsMajority():
		m.lose(n.noQuorum())
	}
	return m.ctx, m.ctx.Err() == nil
}

// hearsMajority reports whether most voters were heard within an election timeout.
func (n *Node) hearsMajority() bool {
	voters, heard := n.voters(), 0
	for _, r := range voters {
		if !r.LastContact.IsZero() && n.clk.Since(r.LastContact) < n.opts.ElectionTimeout {
			heard++
		}
	}
	return 2*heard > len(voters)
}

// quorumContext returns a context that ends once this replica knows that it has no quorum. That of a client or a slot never
// ends. n.mu is not held.
func (n *Node) quorumContext() context.Context {
	m := n.quorum
	if m == nil {
		return context.Background()
	}
	m.mu.Lock()
	quorum := m.ctx
	m.mu.Unlock()
	if quorum.Err() != nil { // nobody is refused for an outage that has ended since the last look
		quorum, _ = n.lookForQuorum()
	}
	return quorum
}

// checkQuorum returns an error that says who is missing if this replica knows that it has no quorum. n.mu is not held.
func (n *Node) checkQuorum() error {
	if n.quorumContext().Err() != nil {
		return n.noQuorum()
	}
	return nil
}

// withQuorum implements link.WithQuorum.
func (n *Node) withQuorum(ctx context.Context) (context.Context, context.CancelFunc) {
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
