package session

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// CloseSessions closes every session, and waits until the cluster has ended them or no quorum is left that could.
//
// awaitQuorumLoss returns true once that is so, and false when its ctx ends first. lapsed tells it whether the sessions have
// expired meanwhile. leaveTier, if not nil, runs once the program's sessions are closed and before those that own slots are, so
// a slow slot delays no strict lock.
func (hr *Manager) CloseSessions(
	ctx context.Context, awaitQuorumLoss func(ctx context.Context, lapsed func() bool) bool, leaveTier func(context.Context) error,
) (quorumLost bool, err error) {
	open := hr.drain(func(s *Session) bool { return !s.closesLast })
	waiting, stop := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer stop(nil)
	var tierLeft atomic.Bool // sessions in slots may have a longer TTL than these, and leaveTier waits for their lapse itself
	watch.Go(func() {
		begun := hr.LeaseClock()
		if awaitQuorumLoss(waiting, func() bool { return (leaveTier == nil || tierLeft.Load()) && hr.lapsed(open, begun) }) {
			stop(errQuorumLost)
		}
	})
	var tierErr error
	if leaveTier != nil {
		tierErr = leaveTier(waiting)
		tierLeft.Store(true)
	}
	for _, s := range hr.drain(func(*Session) bool { return true }) {
		if err = hr.await(waiting, s); err != nil {
			break
		}
	}
	if err = errors.Join(err, tierErr); err == nil || context.Cause(waiting) != errQuorumLost {
		return false, err
	}
	return true, nil
}

// drain refuses new sessions, and ends those that match. It returns all that the cluster has not ended.
func (hr *Manager) drain(match func(*Session) bool) []*Session {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	hr.drainLocked(errs.ErrClosed, match)
	return slices.Collect(maps.Values(hr.sessions))
}

func (hr *Manager) drainLocked(cause error, match func(*Session) bool) {
	hr.draining = true
	for _, s := range hr.sessions {
		if match(s) {
			hr.endSessionLocked(s, cause)
		}
	}
}

// WarnQuorumLost logs that CloseSessions has given up on the strict tier.
func (hr *Manager) WarnQuorumLost() {
	hr.Log.Warn("shutdown: no majority is left to free the locks of this node: " +
		"they are free once replicas run again, at the latest after the TTL")
}

var errQuorumLost = errors.New("quorumlock: no majority is left")

// lapsed reports whether the cluster has ended some sessions without this node's doing, if
// it is there: it has heard of no renewal of theirs for longer than they last.
func (hr *Manager) lapsed(open []*Session, begun time.Duration) bool {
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
			lapsed = lapsed && hr.LeaseClock() >= since+p.ttl+hr.ElectionTimeout
		})
	}
	return lapsed && pending
}

// Close stops the node, and waits for the goroutines of all its roles.
func (hr *Manager) Close() error {
	hr.Fail(errs.ErrClosed)
	return hr.Env.Finish(hr.backend.Release)
}
