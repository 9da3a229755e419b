package session

import (
	"context"
	"errors"
	"slices"
	"sync"
)

// A TryContext is the context of an acquire that does not wait in a queue. It ends with the caller's context, or once a
// node that was ready knows that it has no quorum. So such a call does not wait through an outage.
//
// It watches the quorum only from the first call of Done or Err. A lock that this process grants itself needs neither.
type TryContext struct {
	context.Context // the caller's
	manager         *Manager

	once    sync.Once
	watched context.Context
	stop    func() // nil unless the quorum is watched
}

var errContactLost = errors.New("quorumlock: no contact with a quorum")

// NewTryContext derives a TryContext. The caller must call Finish.
func (m *Manager) NewTryContext(ctx context.Context) *TryContext {
	return &TryContext{Context: ctx, manager: m, watched: ctx}
}

// Done implements context.Context.
func (c *TryContext) Done() <-chan struct{} {
	c.once.Do(c.watch)
	return c.watched.Done()
}

// Err implements context.Context.
func (c *TryContext) Err() error {
	c.once.Do(c.watch)
	return c.watched.Err()
}

func (c *TryContext) watch() {
	m := c.manager
	if !m.IsReady() { // a call may wait for a cluster that starts
		return
	}
	watched, cancel := context.WithCancelCause(c.Context)
	stopWatching := m.OnContactLost(func() { cancel(errContactLost) })
	c.watched, c.stop = watched, func() {
		stopWatching()
		cancel(nil)
	}
	// The first test takes no lock. The second notices a quorum that has returned since the last health check.
	timeout := m.UnreachableTimeout()
	isSilent := func(g *Group) bool { return g.sinceContact() >= timeout }
	if slices.ContainsFunc(m.groups, isSilent) && m.PollSinceContact() >= timeout {
		cancel(errContactLost)
	}
}

// Finish takes the result of the acquire, and returns the error for the caller.
func (c *TryContext) Finish(r *AcquireArgs, err error) error {
	c.once.Do(func() {})
	if c.stop == nil {
		return err
	}
	defer c.stop()
	if errors.Is(err, context.Canceled) && context.Cause(c.watched) == errContactLost {
		return r.RejectionError(c.manager.backend.NoQuorum())
	}
	return err
}
