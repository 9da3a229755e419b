package session

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Backend gives a Manager access to the replicated log: either the replica in this process, or a link (a client's
// connection to a replica). It does not return the results of proposals. Instead its implementation passes effects (the
// state machine's outputs) and snapshots to the manager. A replica calls Group.HandleEffectLocked and
// Group.ReconcileLocked. A client receives its effects in messages called notices, and calls RemoteManager.ApplyNotices
// and RemoteManager.ApplySnapshot.
type Backend interface {
	// Propose makes one attempt to append an entry to the log of a group.
	Propose(ctx context.Context, group int, entry []byte)
	// Barrier waits until the replica has applied all that was committed in a group before the call.
	Barrier(ctx context.Context, group int) error
	// MayPropose reports whether this process, whose ID is self, is permitted to propose a command. Some commands are
	// reserved for replicas. The caller must hold Manager.Mu.
	MayPropose(self sessions.ID, c wire.Command) bool
	// InContact reports whether a group has a leader that is in contact with a quorum, as far as this process knows.
	InContact(group int) bool
	// RoundTrip returns the measured round trip to the leader of a group, or from the leader to a quorum. It is 0 if
	// unknown.
	RoundTrip(group int) time.Duration
	// NoQuorum returns an ErrNoQuorum that lists the unreachable replicas. The caller must not hold Manager.Mu.
	NoQuorum() error
	// ReconnectedSince reports whether the client's link has changed since the given time. That time is an offset on
	// the monotonic clock Manager.LeaseClock. The result is always false on a replica. The caller must hold Manager.Mu.
	ReconnectedSince(since time.Duration) bool

	// Describe is a linearizable read of a lock.
	Describe(ctx context.Context, name string) (locktype.LockInfo, error)
	// Holds reports whether a request holds its lock. It is a linearizable read.
	Holds(ctx context.Context, c RequestRef) (bool, error)
	// Blocker describes the holders that block a waiting request. It uses only local state.
	Blocker(c RequestRef) *locktype.HeldError
	// LastTick returns the last tick (scheduled run) of a job that any process has claimed, as far as the replica has
	// applied the log, or the zero JobInfo.
	LastTick(ctx context.Context, job string) locktype.JobInfo

	// FreeResources frees the backend's resources. It is called after all goroutines of the node have exited.
	FreeResources() error
}

// A RequestRef identifies a lock request in the replicated state.
type RequestRef struct {
	Session sessions.ID
	Name    string // the lock's name, or the first of several
	Seq     uint64 // the request's sequence number within its process
}

// A Router passes an acquire to the manager that is responsible for its names. A nil session means the node's default
// session. If wait is false, the acquire does not join the lock's queue.
type Router interface {
	Route(ctx context.Context, s *Session, r AcquireArgs, wait bool) (*Hold, error)
}
