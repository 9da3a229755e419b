package quorumlock

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/wire"
)

// MaxVoters is how many replicas are given a vote automatically. Replicas beyond that have
// none: each further vote would make a grant wait for more disks and gain little.
const MaxVoters = 5

// MaxTickAhead is how far a claimed time may lie ahead of the caller's clock. Beyond that,
// ClaimTime assumes that a clock is wrong and returns ErrTickAhead.
const MaxTickAhead = 5 * time.Minute

const (
	// window is how many batches of this process may be under way at once.
	window = 2
	// maxBatchCommands and maxBatchBytes bound one batch, and so how long an
	// entry holds up the ones behind it.
	maxBatchCommands = 4096
	maxBatchBytes    = 512 << 10
	// maxSpareCommands is for how many commands a batch to a slot has room that the next one uses.
	maxSpareCommands = 256
	// maxPending is how many acquires, and how many calls and openings of sessions, wait
	// here to be sent before more are refused with ErrBusy. Releases are never refused:
	// there are no more of them than the cluster has granted.
	maxPending = 1 << 17

	minBackoff = 5 * time.Millisecond
	maxBackoff = 100 * time.Millisecond
)

// maxClientEntry is the longest entry of a client: a batch is cut once it has maxBatchBytes.
const maxClientEntry = maxBatchBytes + maxBatchCommands*64 + wire.MaxNames*(wire.MaxName+64)
