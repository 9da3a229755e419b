package peer

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// BaseTimeout returns the unit of all network timeouts: the election timeout, but at least one second. A shorter
// election timeout asks for fast failover, and does not mean that a busy machine responds sooner.
func BaseTimeout(election time.Duration) time.Duration { return max(election, time.Second) }

// Timeouts, in multiples of BaseTimeout. Those with a min prefix are adaptive (see raft.Timeout): they start at the min
// value, and double when they expire.
const (
	// minHandshake and maxHandshake bound a dial, including its handshake.
	minHandshake, maxHandshake = 2, 8
	// maxConnect bounds the TCP connect. It is low because TCP backs off while a host is down, so a new attempt notices
	// its return sooner.
	maxConnect = 2
	// minLookup bounds a DNS lookup.
	minLookup = 4
	// minSilence and maxSilence bound how long a connection may receive nothing before it is closed.
	minSilence = 2
	maxSilence = 8
	// writeTimeout bounds the write of one chunk to a peer that sends keepalives. It is long enough for the slowest
	// network that can carry a snapshot. Missing keepalives reveal a dead connection sooner.
	writeTimeout = 64
	// rejectedBackoff is how long a Link waits before it redials a replica that rejected it.
	rejectedBackoff = 3
	// The legacy timeouts apply to connections with releases that send no keepalives.
	legacyWriteTimeout, legacyUnackedTimeout = 5, 3
)

// baseTimeouts returns n times the BaseTimeout.
func (t *Transport) baseTimeouts(n time.Duration) time.Duration {
	return n * BaseTimeout(t.cfg.Self.ElectionTimeout)
}

// slack returns the extra time that a handshake needs while this process is starved of CPU. Without it, a starved
// process could not connect to a new leader.
func (t *Transport) slack() time.Duration {
	if t.cfg.Slack == nil {
		return 0
	}
	return t.cfg.Slack(raft.HandshakeWakeups)
}
