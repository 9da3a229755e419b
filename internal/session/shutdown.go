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

// CloseSessions closes every session, and waits until the cluster has ended them or has lost its quorum.
//
// awaitQuorumLoss returns true once the quorum is lost, and false if its ctx ends first. Its argument expired reports
// whether the sessions have expired in the meantime. leaveTier, if not nil, leaves the fast tier, whose slots
// (partitions of the lock names) are each served from one replica's memory. It runs after the application's sessions
// are closed, so a slow slot delays no lock of the strict (Raft-replicated) tier. The sessions that own slots are
// closed last.
func (m *Manager) CloseSessions(
	ctx context.Context, awaitQuorumLoss func(ctx context.Context, expired func() bool) bool, leaveTier func(context.Context) error,
) (quorumLost bool, err error) {
	open := m.drain(func(s *Session) bool { return !s.closesLast })
	waiting, stop := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer stop(nil)
	var tierLeft atomic.Bool // sessions in slots may have a longer TTL, and leaveTier waits for their expiry itself
	watch.Go(func() {
		start := m.LeaseClock()
		if awaitQuorumLoss(waiting, func() bool { return (leaveTier == nil || tierLeft.Load()) && m.expiredInCluster(open, start) }) {
			stop(errQuorumLost)
		}
	})
	var tierErr error
	if leaveTier != nil {
		tierErr = leaveTier(waiting)
		tierLeft.Store(true)
	}
	for _, s := range m.drain(func(*Session) bool { return true }) {
		if err = m.awaitEnded(waiting, s); err != nil {
			break
		}
	}
	if err = errors.Join(err, tierErr); err == nil || context.Cause(waiting) != errQuorumLost {
		return false, err
	}
	return true, nil
}

// drain rejects new sessions and ends those that match. It returns all sessions that the cluster has not ended.
func (m *Manager) drain(match func(*Session) bool) []*Session {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	m.drainLocked(errs.ErrClosed, match)
	return slices.Collect(maps.Values(m.sessions))
}

func (m *Manager) drainLocked(cause error, match func(*Session) bool) {
	m.draining = true
	for _, s := range m.sessions {
		if match(s) {
			m.endSessionLocked(s, cause)
		}
	}
}

// WarnQuorumLost logs that CloseSessions could not free the strict tier's locks.
func (m *Manager) WarnQuorumLost() {
	m.Log.Warn("shutdown: no majority is left to free the locks of this node: " +
		"they are free once replicas run again, at the latest after the TTL")
}

var errQuorumLost = errors.New("quorumlock: no majority is left")

// expiredInCluster reports whether a running cluster would have expired all the given sessions by now, because no
// renewal was acknowledged for longer than their TTL. If a group has never acknowledged a renewal, the time counts from
// start. It returns false if the cluster has already ended all the sessions.
func (m *Manager) expiredInCluster(open []*Session, start time.Duration) bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	expired, pending := true, false
	for _, s := range open {
		s.forEachGroupLocked(func(gs *groupSession) {
			pending = true
			since := gs.g.heartbeat.ackedSentAt
			if since == 0 {
				since = start
			}
			expired = expired && m.LeaseClock() >= since+gs.ttl+m.ElectionTimeout
		})
	}
	return expired && pending
}

// Close stops the node, and waits for the goroutines of all its roles.
func (m *Manager) Close() error {
	m.Fail(errs.ErrClosed)
	return m.Env.Finish(m.backend.Release)
}
