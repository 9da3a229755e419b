package peer

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// BaseTimeout returns the unit of all network timeouts: the election timeout, but at least one second. A shorter
// election timeout asks for fast failover, and does not mean that a busy machine responds sooner.
func BaseTimeout(election time.Duration) time.Duration { return max(election, time.Second) }

// Adaptive timeouts (see raft.Timeout), as multiples of BaseTimeout. Each starts at its initial value, and doubles when
// it expires, up to its maximum.
const (
	// The handshake timeout covers a whole dial.
	initialHandshakeFactor, maxHandshakeFactor = 2, 8
	// The lookup timeout covers a DNS lookup. Its maximum is eight times the initial value.
	initialLookupFactor = 4
	// The idle timeout is how long a connection may receive nothing before it is closed.
	initialIdleFactor, maxIdleFactor = 2, 8
)

// Fixed durations, as multiples of BaseTimeout.
const (
	// connectCapFactor caps the part of the handshake timeout that the TCP connect may use. It is low because TCP backs
	// off while a host is down, so a new attempt notices the host's return sooner.
	connectCapFactor = 2
	// writeTimeoutFactor bounds the write of one chunk. It is long enough for the
	// slowest network that can carry a snapshot. Missing keepalives reveal a dead connection sooner.
	writeTimeoutFactor = 64
	// rejectedBackoffFactor is how long a Link waits before it redials a replica that rejected it.
	rejectedBackoffFactor = 3
)

// baseTimeoutTimes returns BaseTimeout multiplied by factor, which is a plain number despite its type.
func (t *Transport) baseTimeoutTimes(factor time.Duration) time.Duration {
	return factor * BaseTimeout(t.cfg.Self.ElectionTimeout)
}

// cpuStarvationSlack returns the extra time that a handshake needs while this process is starved of CPU: the measured
// scheduling delay, multiplied by the number of goroutine wakeups in a handshake. Without it, a starved process could
// not connect to a new leader.
func (t *Transport) cpuStarvationSlack() time.Duration {
	if t.cfg.CPUStarvationSlack == nil {
		return 0
	}
	return t.cfg.CPUStarvationSlack(raft.GoroutineWakeupsPerHandshake)
}
