// Package limits has the bounds on which several packages must agree: of batches, clients, sessions and
// tokens.
package limits

import (
	"math"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/wire"
)

const (
	// TokenBlock is how many tokens the owner of a slot reserves beyond the needs of the next entry, if the clock has passed them.
	TokenBlock = 1 << 17
	// MaxRestoredToken leaves room for as many again in the signed columns of stores.
	MaxRestoredToken = math.MaxInt64 / 2
)

const (
	// MaxClientTTL is after what time a client without sessions is forgotten, at most.
	MaxClientTTL = time.Minute
	// MaxClientSessions is how many sessions a client may have.
	MaxClientSessions = 1 << 16
	// MaxClientEntry is the longest entry of a client: a batch is cut once it has MaxBatchBytes.
	MaxClientEntry = MaxBatchBytes + MaxBatchCommands*64 + wire.MaxNames*(wire.MaxName+64)
)

// FastIdle is for how many election timeouts a process keeps its link to a slot that it does not use, and
// the owner a slot that nobody uses.
const FastIdle = 30

const (
	// MaxGroups is the largest number of Raft groups in a cluster.
	MaxGroups = 64
	// MaxVoters is how many replicas are given a vote automatically.
	MaxVoters = 5
	// MaxTickAhead is how far a claimed time may lie ahead of the caller's clock.
	MaxTickAhead = 5 * time.Minute
)

const (
	// Window is how many batches of this process may be under way at once.
	Window = 2
	// MaxBatchCommands and MaxBatchBytes bound one batch, and so how long an
	// entry holds up the ones behind it.
	MaxBatchCommands = 4096
	MaxBatchBytes    = 512 << 10
)

const (
	// MinElectionTimeout keeps elections well above the heartbeats, the ticks
	// and an ordinary fsync.
	MinElectionTimeout = 100 * time.Millisecond
	// MaxTTL bounds how long a crashed process can keep others waiting.
	MaxTTL = wire.MaxTTL
	// TTLElections is how many election timeouts a TTL must at least last, so
	// that a session outlives a change of leader. See docs/design/sessions.md.
	TTLElections = 5
)

// QuotaBurst returns how many acquires a quota of a rate allows at once, if burst is what it was given.
func QuotaBurst(rate float64, burst int) int {
	if burst > 0 {
		return burst
	}
	return int(math.Ceil(min(rate, math.MaxInt32)))
}
