package errs

import (
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// Rejections: the cluster denied the request. A job is a scheduled task, and a tick is one of its runs.
var (
	ErrHeld        = errors.New("quorumlock: lock is held")
	ErrQueueFull   = errors.New("quorumlock: wait queue is full")
	ErrNotHeld     = errors.New("quorumlock: not held")
	ErrMode        = errors.New("quorumlock: in use in another mode") // the modes are exclusive, shared and counted (semaphore)
	ErrPermits     = errors.New("quorumlock: the lock has too few permits")
	ErrNoWaiter    = errors.New("quorumlock: no such waiter")
	ErrTooManyJobs = errors.New("quorumlock: too many jobs")
	ErrTickAhead   = errors.New("quorumlock: tick is in the future")
)

// Losses: a hold (a held lock) or a session ended. The fast tier grants locks from one replica's memory, and closes
// idle sessions automatically.
var (
	ErrLost              = errors.New("quorumlock: lock lost")
	ErrSessionExpired    = errors.New("quorumlock: session expired")
	ErrSessionClosed     = errors.New("quorumlock: session closed")
	ErrIdleSessionClosed = fmt.Errorf("%w: it held no locks, and its idle connection to the fast tier was closed", ErrSessionClosed)
	ErrRevoked           = errors.New("quorumlock: revoked")
	ErrMaxHold           = errors.New("quorumlock: maximum hold time reached")
)

// Transient conditions of the cluster or of this process: a retry may succeed.
var (
	ErrNoQuorum     = errors.New("quorumlock: no quorum")
	ErrBusy         = errors.New("quorumlock: busy")
	ErrQuota        = errors.New("quorumlock: quota exceeded")
	ErrTransfer     = errors.New("quorumlock: leadership was not transferred")
	ErrReplicaAlive = errors.New("quorumlock: replica is alive")          // a live replica cannot be replaced
	ErrMajority     = errors.New("quorumlock: no majority would be left") // a membership change would cost the cluster its quorum
	ErrUnfinished   = errors.New("quorumlock: membership change is not complete")
)

// This node has stopped: a retry can succeed only on another node.
var (
	ErrClosed  = raft.ErrClosed
	ErrRemoved = raft.ErrRemoved // this replica was removed from the cluster
)

// Usage and configuration errors: a retry cannot succeed.
var (
	ErrInvalid     = errors.New("quorumlock: invalid argument")
	ErrNotReplica  = errors.New("quorumlock: only a replica can do this")
	ErrDenied      = errors.New("quorumlock: denied")
	ErrTakenOver   = errors.New("quorumlock: another process has taken over this client's identity")
	ErrNotMember   = errors.New("quorumlock: no such member")
	ErrMember      = errors.New("quorumlock: replica cannot be added") // a request to add a member was rejected; unrelated to ErrNotMember and ErrMembers
	ErrUsedReplica = fmt.Errorf("%w: its id was used before", ErrMember)
	ErrLastVoter   = errors.New("quorumlock: last voting replica") // the last voter cannot be removed
	ErrOptions     = errors.New("quorumlock: invalid options")
	ErrDirectory   = errors.New("quorumlock: directory cannot be used")
	ErrWiped       = errors.New("quorumlock: directory was wiped under a used replica id") // a replica that its peers know has restarted with an empty directory
	ErrMembers     = errors.New("quorumlock: members differ")                              // the configured members contradict the data directory or the peers
	ErrBackup      = errors.New("quorumlock: backup cannot be used")
	ErrGroups      = errors.New("quorumlock: number of groups differs") // the configured number contradicts the data directory or the peers
	ErrFormat      = errors.New("quorumlock: unknown or damaged format")
)
