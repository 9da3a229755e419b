// Package limits defines the limits on batches, clients, sessions and fencing tokens that several packages share.
package limits

import (
	"math"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/wire"
)

const (
	// MaxTokenBlock is the most fencing tokens that the owner of a slot reserves in advance. A slot is a partition of
	// the fast tier, whose locks one replica grants from memory. A new cluster starts its tokens at the Unix time in
	// microseconds, so as to be above those of an earlier cluster. Tokens should therefore stay below the current Unix
	// time in microseconds, or a future cluster could start below them. The owner reserves a smaller block if a full
	// one would run ahead of the clock.
	MaxTokenBlock = 1 << 17
	// MaxRestoredToken is the highest fencing token that a restore accepts. It leaves half of the int64 range free,
	// because databases keep tokens in signed columns.
	MaxRestoredToken = math.MaxInt64 / 2

	// DevTokenLag makes the tokens of a cluster for development count from the year 2000 instead of 1970. So they stay below
	// those of production, and cannot lock it out of a store.
	DevTokenLag = 946_684_800 * time.Second
)

const (
	// MaxClientTTL caps the TTL of the registration of a client (a process without a replica), not that of its
	// sessions. It is thus the longest time for which the cluster remembers a client that has no sessions.
	MaxClientTTL = time.Minute
	// MaxClientSessions is the maximum number of sessions per client.
	MaxClientSessions = 1 << 16
	// MaxClientEntry is the maximum size in bytes of a client's log entry. It exceeds MaxBatchBytes because a batch
	// (the commands of one process in one log entry) is closed only after it has reached that size. Its last command
	// may have wire.MaxNames lock names of wire.MaxName bytes each.
	MaxClientEntry = MaxBatchBytes + MaxBatchCommands*encodingOverhead + wire.MaxNames*(wire.MaxName+encodingOverhead)
	// encodingOverhead is the number of bytes allowed for encoding one command or one name.
	encodingOverhead = 64
)

// SlotIdleElectionTimeouts is the idle timeout of the fast tier, in election timeouts. After that time a process closes its
// connection to an unused slot, and a slot owner gives up an unused slot.
const SlotIdleElectionTimeouts = 30

const (
	// MaxGroups is the largest number of Raft groups in a cluster.
	MaxGroups = 64
	// MaxVoters is the maximum number of replicas that are promoted to voters automatically.
	MaxVoters = 5
	// MaxTickAhead is how far ahead of its own clock a process may claim a tick, one scheduled run of a job. See
	// quorumlock.Node.ClaimTime.
	MaxTickAhead = 5 * time.Minute
)

const (
	// MaxInflightBatches is the maximum number of batches that a process has in flight.
	MaxInflightBatches = 2
	// MaxBatchCommands and MaxBatchBytes limit the size of a batch, and thus how long one log entry delays later
	// entries.
	MaxBatchCommands = 4096
	MaxBatchBytes    = 512 << 10
)

const (
	// MinElectionTimeout keeps the election timeout well above three durations: the heartbeat interval, the Raft tick
	// interval, and a typical fsync.
	MinElectionTimeout = 100 * time.Millisecond
	// DefaultSessionTTL is the default TTL of a session. It is also the shortest grace period of a new cluster, since the
	// clients of an earlier cluster may use it whatever the replicas' options are.
	DefaultSessionTTL = 10 * time.Second
	// MaxTTL bounds how long a crashed process can keep others waiting.
	MaxTTL = wire.MaxTTL
	// MinTTLElectionTimeouts is the minimum session TTL in election timeouts. It lets a session outlive a leader
	// change. See docs/design/sessions.md.
	MinTTLElectionTimeouts = 5
)

// StateLockPrefix starts the names of the locks in which the library publishes the state of singletons, keys and jobs. No quota
// counts them, or they would take the room of the work that they describe.
const StateLockPrefix = "#work/"

// QuotaBurst returns the effective burst of a rate quota: burst if it is set, and otherwise the rate rounded up.
func QuotaBurst(rate float64, burst int) int {
	if burst > 0 {
		return burst
	}
	return int(math.Ceil(min(rate, math.MaxInt32)))
}
