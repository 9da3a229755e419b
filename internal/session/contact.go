package session

import (
	"context"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A contactSignal passes on the result of the node's periodic health check to any number of waiters, so that they need
// not poll. It keeps no verdict: a waiter hears of the next check, never of an outdated one.
type contactSignal struct {
	found proc.Broadcast // notified by each check that finds contact with a quorum

	mu       sync.Mutex
	nextLoss context.Context // canceled by the next check that finds no contact; nil until it is needed
	cancel   context.CancelFunc
}

// ReportSilence takes the result of a periodic health check: the time since the node was last in contact with a quorum.
// A silence counts as a loss of contact from UnreachableTimeout on, which is longer than a Raft election takes.
func (m *Manager) ReportSilence(silence time.Duration) {
	c := &m.contact
	if silence < m.UnreachableTimeout() {
		c.found.Notify()
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.nextLoss != nil {
		c.cancel()
		c.nextLoss = nil
	}
}

// OnContactLost calls f in its own goroutine once a health check finds that the node has lost contact with a quorum.
// stop works like that of context.AfterFunc.
func (m *Manager) OnContactLost(f func()) (stop func() bool) {
	c := &m.contact
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.nextLoss == nil {
		c.nextLoss, c.cancel = context.WithCancel(context.Background())
	}
	return context.AfterFunc(c.nextLoss, f)
}

// AwaitContact waits until a health check finds the node in contact with a quorum. It returns an error if the node
// stops or ctx ends first.
func (m *Manager) AwaitContact(ctx context.Context) error {
	select {
	case <-m.contact.found.Wait():
		return nil
	case <-m.Ctx.Done():
		return m.Err()
	case <-ctx.Done():
		return m.NoResponseError(ctx.Err())
	}
}
