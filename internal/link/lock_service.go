package link

import (
	"errors"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// A Grant is the result of an acquire by a lock-service session. It describes the granted lock or, if the acquire
// failed, tells whether the request is still waiting. Its field names are JSON keys on the wire.
type Grant struct {
	Token fencing.Token
	Slots []int         // for a semaphore, the indexes of the granted permits, which the API calls slots
	Lease time.Duration // how long the caller may use the lock

	Waiting bool // the lock is not granted yet, and the request stays in the queue
}

// A Claim identifies a hold or a wait of a lock-service session by lock name and caller-assigned number. Its field names
// are JSON keys on the wire.
type Claim struct {
	Name   string
	Number uint64
}

// ErrClaimEnded is returned by an acquire whose claim number can no longer be used.
var ErrClaimEnded = errors.New("quorumlock: the claim with this number has ended or is for another lock, or 1,024 higher numbers have been used since: use the next number")
