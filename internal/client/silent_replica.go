package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// A silenceDetector pings the replica of a main link while a caller waits and nothing arrives. Renewals alone would reveal
// a frozen replica only after half of the TTL.
type silenceDetector struct {
	conn      *muxConn      // nil if the replica is too old to answer pings
	received  atomic.Bool   // a frame has arrived since the last poll
	snapshots atomic.Int64  // number of snapshots received
	pingedAt  time.Duration // the uptime at which the unanswered ping was sent, or 0
}

func (d *silenceDetector) onFrame(frame []byte) {
	if d.received.Store(true); len(frame) > 0 && frame[0] == protocol.FrameSnapshot {
		d.snapshots.Add(1)
	}
}

// poll returns for how long a ping has been unanswered.
func (d *silenceDetector) poll(now time.Duration, isAwaited func() bool) time.Duration {
	switch {
	case d.received.Swap(false):
		d.pingedAt = 0
	case d.pingedAt != 0:
		return now - d.pingedAt
	case d.conn == nil:
	case d.conn.AckWait() > 0 && isAwaited(): // a link to a slot has timed out or been opened, which is as good as a ping
		d.pingedAt = now - d.conn.AckWait()
		return now - d.pingedAt
	case isAwaited():
		d.pingedAt = now
		d.conn.Ping()
	}
	return 0
}

// maybeLeaveSilentReplica closes the link if another replica answers in far less time than a ping has been unanswered,
// and reports whether it did. A path that has become slow for all replicas is no reason to leave. timeLeft returns the time
// until the link's renewals time out.
func (c *Client) maybeLeaveSilentReplica(stream link.Stream, d *silenceDetector, timeLeft func() time.Duration) bool {
	m := c.Manager
	silence := d.poll(m.Uptime(), func() bool {
		// A large frame in transit looks like silence: a snapshot, or a response without flow control.
		if d.snapshots.Load() < int64(len(m.Groups())) {
			return false
		}
		if c.hasQueries() {
			return d.conn.revision >= 1
		}
		return m.AwaitsServer() || d.conn.AckWait() > 0
	})
	if silence == 0 {
		return false
	}
	c.mu.Lock()
	expected := 2 * c.handshakeTime
	c.mu.Unlock()
	expected = max(expected, m.ElectionTimeout/2) + 2*m.CongestedRoundTrip() + c.scheduling.Slack(ackWakeups)
	if silence <= expected || !c.switcher.due(m.Uptime(), m.ElectionTimeout) {
		return false
	}
	return c.switchReplica(stream, c.cluster.dialer.Dial, min(silence/2, timeLeft()), "the replica does not respond: trying the next", func() bool {
		return c.anyReplicaAnswers(min(silence/2, timeLeft())) && !d.received.Load()
	})
}

// anyReplicaAnswers reports whether a handshake succeeds in time. A dial alone may take no round trip. It tries two addresses,
// since one may be the silent replica's.
func (c *Client) anyReplicaAnswers(timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(c.Manager.Ctx, timeout)
	defer cancel()
	var answered atomic.Bool
	var probes sync.WaitGroup
	for range 2 {
		probes.Go(func() {
			s, err := c.cluster.dialForFastTier(ctx)
			if err != nil {
				return
			}
			context.AfterFunc(ctx, s.Close)
			if _, err := muxHandshake(s, c.cluster.binding.Load()); err == nil {
				answered.Store(true)
				cancel()
			}
		})
	}
	probes.Wait()
	return answered.Load()
}
