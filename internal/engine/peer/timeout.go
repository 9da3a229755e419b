package peer

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// BaseTimeout returns the unit of all network timeouts: the election timeout, but at least one second. A shorter
// election timeout asks for fast failover, and does not mean that a busy machine responds sooner.
func BaseTimeout(election time.Duration) time.Duration { return max(election, time.Second) }

// Timeouts, in units of BaseTimeout. Those with a min or initial value are adaptive (see raft.Timeout): they start at
// that value, and double when they expire.
const (
	// minHandshakeUnits and maxHandshakeUnits bound a dial, including its handshake.
	minHandshakeUnits, maxHandshakeUnits = 2, 8
	// maxConnectUnits bounds the TCP connect. It is low because TCP backs off while a host is down, so a new attempt
	// notices its return sooner.
	maxConnectUnits = 2
	// initialLookupUnits bounds a DNS lookup. It can grow to eight times this value.
	initialLookupUnits = 4
	// minSilenceUnits and maxSilenceUnits bound how long a connection may receive nothing before it is closed.
	minSilenceUnits = 2
	maxSilenceUnits = 8
	// writeUnits bounds the write of one chunk to a peer that sends keepalives. It is long enough for the slowest
	// network that can carry a snapshot. Missing keepalives reveal a dead connection sooner.
	writeUnits = 64
	// rejectedBackoffUnits is how long a Link waits before it redials a replica that rejected it.
	rejectedBackoffUnits = 3
	// The legacy timeouts apply to connections with releases that send no keepalives. They bound a write, and how long
	// TCP may leave sent bytes unacknowledged (TCP_USER_TIMEOUT).
	legacyWriteUnits, legacyTCPUserTimeoutUnits = 5, 3
)

// timeoutOf returns the given number of BaseTimeouts. units is a plain count, typed as a Duration only for the
// multiplication.
func (t *Transport) timeoutOf(units time.Duration) time.Duration {
	return units * BaseTimeout(t.cfg.Self.ElectionTimeout)
}

// schedulingSlack returns the extra time that a handshake needs while this process is starved of CPU. Without it, a
// starved process could not connect to a new leader. The slack is one scheduling delay for each goroutine wakeup in a
// handshake.
func (t *Transport) schedulingSlack() time.Duration {
	if t.cfg.Slack == nil {
		return 0
	}
	return t.cfg.Slack(raft.HandshakeWakeups)
}
