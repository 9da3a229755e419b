package quorumlock

import (
	"context"
	"errors"
	"sync"
	"time"
)

// closeSessions closes every session and waits until the cluster has ended them, or none
// is left that could. awaitDesertion returns true once that is so, and false when its ctx ends before. lapsed tells it
// whether the sessions have expired meanwhile.
func (n *holder) closeSessions(ctx context.Context, awaitDesertion func(ctx context.Context, lapsed func() bool) bool) (deserted bool, err error) {
	n.mu.Lock()
	n.draining = true
	var open []*Session
	for _, s := range n.sessions {
		n.endSessionLocked(s, ErrClosed)
		open = append(open, s)
	}
	n.mu.Unlock()
	waiting, stop := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer stop(nil)
	watch.Go(func() {
		begun := n.trust()
		if awaitDesertion(waiting, func() bool { return n.lapsed(open, begun) }) {
			stop(errDeserted)
		}
	})
	for _, s := range open {
		if err := n.await(waiting, s); err != nil {
			if context.Cause(waiting) == errDeserted {
				n.log.Warn("shutdown: no majority is left to free the locks of this node: "+
					"they are free once replicas run again, at the latest after the TTL", "err", err)
				return true, nil
			}
			return false, err
		}
	}
	return false, nil
}

var errDeserted = errors.New("quorumlock: no majority is left")

// lapsed reports whether the cluster has ended some sessions without this node's doing, if
// it is there: it has heard of no renewal of theirs for longer than they last.
func (n *holder) lapsed(open []*Session, begun time.Duration) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	lapsed, pending := true, false
	for _, s := range open {
		s.eachLocked(func(p *groupSession) {
			pending = true
			since := p.g.heartbeat.since
			if since == 0 {
				since = begun
			}
			lapsed = lapsed && n.trust() >= since+p.ttl+n.ElectionTimeout
		})
	}
	return lapsed && pending
}

// Close stops the node, and waits for the goroutines of all its roles.
func (n *holder) Close() error {
	n.fail(ErrClosed)
	return n.env.close(n.backend.Release)
}
