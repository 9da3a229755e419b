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

// recordContact records the uptime at which the group is known to have a quorum. A poll shows that, and so does news that an
// entry of this process was applied. Polls alone could miss a short contact, and would then add the next gap to the outage before it.
func (g *Group) recordContact() { g.lastContact.Store(int64(g.manager.Uptime())) }

func (g *Group) sinceContact() time.Duration {
	return g.manager.Uptime() - time.Duration(g.lastContact.Load())
}

// PollSinceContact checks which groups are in contact with a quorum, and returns the longest time for which one has not been.
// The result is accurate only if it is called regularly.
func (m *Manager) PollSinceContact() (silence time.Duration) {
	for _, g := range m.groups {
		if m.backend.InContact(g.Index) {
			g.recordContact()
		} else {
			silence = max(silence, g.sinceContact())
		}
	}
	return silence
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
