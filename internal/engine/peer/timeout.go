package peer

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// BaseTimeout is the unit of timeouts on the network. An election timeout below a second says more about the
// wish for a quick failover than about how long a busy machine takes to answer.
func BaseTimeout(election time.Duration) time.Duration { return max(election, time.Second) }

// Timeouts, in multiples of BaseTimeout. Those that grow are a raft.Timeout.
const (
	minHandshake, maxHandshake = 2, 8
	// maxConnect stays low because TCP backs off while a host is silent: a new attempt notices sooner that it is back.
	maxConnect = 2
	minLookup  = 4
	minSilence = 2
	maxSilence = 8
	// writeTimeout bounds the write of one piece to a peer that sends keepalives. It is long because it has to allow for the
	// slowest path that can carry a snapshot, and a dead path is noticed by its silence.
	writeTimeout = 64
	// refusedPause is how long a link waits before it dials a replica that has refused it.
	refusedPause = 3
	// These two guard connections to releases that send no keepalives.
	legacyWrite, legacyUnacked = 5, 3
)

// base returns n times the BaseTimeout.
func (t *Transport) base(n time.Duration) time.Duration { return n * BaseTimeout(t.cfg.Self.Election) }

// allowance is how much longer a handshake takes while this process is starved. Without it such a process could not
// connect to a new leader.
func (t *Transport) allowance() time.Duration {
	if t.cfg.Allowance == nil {
		return 0
	}
	return t.cfg.Allowance(raft.GreetWaits)
}
