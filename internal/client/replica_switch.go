package client

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

// maxSwitchBackoffFactor bounds the backoff between attempts to leave a replica, as a multiple of the election timeout.
const maxSwitchBackoffFactor = 64

// A replicaSwitch moves the main link before it has failed: off a slow or silent replica, or to the hosted one.
type replicaSwitch struct {
	slow atomic.Bool                 // the current replica has reported that it is slow
	next atomic.Pointer[link.Stream] // connection dialed in advance for the next handshake, or nil

	mu          sync.Mutex          // guards the fields below
	retry       backoff.Exponential // the delays between attempts
	nextAttempt time.Duration       // process uptime at which the next attempt is due
}

// due reports whether to attempt a switch now and, if so, schedules the next attempt. The delay doubles each time,
// because the next address may be slow too or lead to the same replica.
func (s *replicaSwitch) due(now, election time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now < s.nextAttempt {
		return false
	}
	if s.nextAttempt == 0 || now > s.nextAttempt+maxSwitchBackoffFactor*election {
		s.retry = backoff.Exponential{Min: election, Max: maxSwitchBackoffFactor * election}
	}
	s.nextAttempt = now + s.retry.Next()
	return true
}

// maybeLeaveSlowReplica closes the link (connection) to a slow replica, and reports whether it did. It does so only if
// another connection can be dialed quickly: a slow replica is better than none, and may be too slow to complete another
// handshake.
func (c *Client) maybeLeaveSlowReplica(stream link.Stream) bool {
	m, s := c.Manager, &c.switcher
	return s.slow.Load() && c.router.addressCount() >= 2 && s.due(m.Uptime(), m.ElectionTimeout) &&
		c.switchReplica(stream, c.cluster.dialer.Dial, m.ElectionTimeout/4, "the replica is much slower than another: trying the next", func() bool { return true })
}

// switchReplica dials another connection, and closes the link in its favor if isNeeded still holds. It reports whether it did.
func (c *Client) switchReplica(stream link.Stream, dial link.Dial, dialTimeout time.Duration, message string, isNeeded func() bool) bool {
	m, s := c.Manager, &c.switcher
	ctx, cancel := context.WithTimeout(m.Ctx, dialTimeout)
	next, err := dial(ctx)
	cancel()
	if err != nil {
		return false
	}
	if !isNeeded() || !s.next.CompareAndSwap(nil, &next) {
		next.Close()
		return false
	}
	m.Log.Log(m.Ctx, c.adjustLogLevel(slog.LevelInfo), message, "replica", c.linkedReplica())
	stream.Close()
	m.Sleep(m.ElectionTimeout)
	if s.next.CompareAndSwap(&next, nil) { // unused: the link had already ended, or the client has closed
		next.Close()
	}
	return true
}

// dialNext returns the connection that switchReplica dialed in advance, or dials a new one.
func (c *Client) dialNext(ctx context.Context) (link.Stream, error) {
	if next := c.switcher.next.Swap(nil); next != nil {
		return *next, nil
	}
	return c.cluster.dialer.Dial(ctx)
}
