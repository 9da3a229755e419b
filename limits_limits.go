package quorumlock

import (
	"math"
	"time"

	"github.com/quorumlock/quorumlock/internal/wire"
)

const (
	// tokenBlock is how many tokens the owner of a slot reserves beyond the needs of the next entry, if the clock has passed them.
	tokenBlock = 1 << 17
)

const (
	// maxRestoredToken leaves room for as many again in the signed columns of stores.
	maxRestoredToken = math.MaxInt64 / 2
)

const (
	// maxClientTTL is after what time a client without sessions is forgotten, at most.
	maxClientTTL = time.Minute
)

const (
	// maxClientSessions is how many sessions a client may have.
	maxClientSessions = 1 << 16
)

const (
	// maxGroups is the largest number of Raft groups in a cluster.
	maxGroups = 64
	// maxVoters is how many replicas are given a vote automatically.
	maxVoters = 5
	// maxTickAhead is how far a claimed time may lie ahead of the caller's clock.
	maxTickAhead = 5 * time.Minute
)

const (
	// window is how many batches of this process may be under way at once.
	window = 2
	// maxBatchCommands and maxBatchBytes bound one batch, and so how long an
	// entry holds up the ones behind it.
	maxBatchCommands = 4096
	maxBatchBytes    = 512 << 10
	// minBackoff and maxBackoff bound the pause before a retry.
	minBackoff = 5 * time.Millisecond
	maxBackoff = 100 * time.Millisecond
)

// maxClientEntry is the longest entry of a client: a batch is cut once it has maxBatchBytes.
const maxClientEntry = maxBatchBytes + maxBatchCommands*64 + wire.MaxNames*(wire.MaxName+64)

const (
	// minElectionTimeout keeps elections well above the heartbeats, the ticks
	// and an ordinary fsync.
	minElectionTimeout = 100 * time.Millisecond
	// maxTTL bounds how long a crashed process can keep others waiting.
	maxTTL = wire.MaxTTL
	// ttlElections is how many election timeouts a TTL must at least last, so
	// that a session outlives a change of leader. See docs/design/sessions-and-expiry.md.
	ttlElections = 5
)

// quotaBurst returns how many acquires a quota of a rate allows at once, if burst is what it was given.
func quotaBurst(rate float64, burst int) int {
	if burst > 0 {
		return burst
	}
	return int(math.Ceil(min(rate, math.MaxInt32)))
}
