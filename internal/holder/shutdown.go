package holder

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/errs"
)

// CloseSessions closes every session and waits until the cluster has ended them, or none
// is left that could. awaitDesertion returns true once that is so, and false when its ctx ends before. lapsed tells it
// whether the sessions have expired meanwhile.
func (hr *Holder) CloseSessions(
	ctx context.Context, awaitDesertion func(ctx context.Context, lapsed func() bool) bool,
) (deserted bool, err error) {
	hr.Mu.Lock()
	hr.draining = true
	var open []*Session
	for _, s := range hr.sessions {
		hr.endSessionLocked(s, errs.ErrClosed)
		open = append(open, s)
	}
	hr.Mu.Unlock()
	waiting, stop := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer stop(nil)
	watch.Go(func() {
		begun := hr.Trust()
		if awaitDesertion(waiting, func() bool { return hr.lapsed(open, begun) }) {
			stop(errDeserted)
		}
	})
	for _, s := range open {
		if err := hr.await(waiting, s); err != nil {
			if context.Cause(waiting) == errDeserted {
				hr.Log.Warn("shutdown: no majority is left to free the locks of this node: "+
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
func (hr *Holder) lapsed(open []*Session, begun time.Duration) bool {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	lapsed, pending := true, false
	for _, s := range open {
		s.eachLocked(func(p *groupSession) {
			pending = true
			since := p.g.heartbeat.since
			if since == 0 {
				since = begun
			}
			lapsed = lapsed && hr.Trust() >= since+p.ttl+hr.ElectionTimeout
		})
	}
	return lapsed && pending
}

// Close stops the node, and waits for the goroutines of all its roles.
func (hr *Holder) Close() error {
	hr.Fail(errs.ErrClosed)
	return hr.Env.Finish(hr.backend.Release)
}
