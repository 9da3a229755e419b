package client

import (
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/protocol"
)

// A silenceDetector pings the replica of a main link while a caller waits and nothing arrives. Renewals alone would reveal
// a frozen replica only after half of the TTL.
type silenceDetector struct {
	conn      *muxConn
	received  atomic.Bool   // a frame has arrived since the last poll
	snapshots atomic.Int64  // number of snapshots received
	heardAt   atomic.Int64  // the uptime of the last poll that found a new frame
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
		d.heardAt.Store(int64(now))
	case d.pingedAt != 0:
		return now - d.pingedAt
	case d.conn.AckWait() > 0 && isAwaited(): // a link to a slot has timed out or been opened, which is as good as a ping
		d.pingedAt = now - d.conn.AckWait()
		return now - d.pingedAt
	case isAwaited():
		d.pingedAt = now
		d.conn.Ping()
	}
	return 0
}

// isSilent reports whether a ping has been unanswered for much longer than answers have taken lately.
func (c *Client) isSilent(d *silenceDetector) bool {
	m := c.Manager
	silence := d.poll(m.Uptime(), func() bool {
		// A snapshot in transit looks like silence, since it is one large frame.
		if d.snapshots.Load() < int64(len(m.Groups())) {
			return false
		}
		return c.hasQueries() || m.AwaitsServer() || m.Load.IsRenewalLate() || d.conn.AckWait() > 0
	})
	if silence == 0 {
		return false
	}
	return silence > max(2*c.lastHandshakeTime(), m.ElectionTimeout/2)+2*c.slowRoundTrip()+c.scheduling.Slack(ackWakeups)
}
