package session

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Backend is the replicated log as a holder uses it: the replica in this process, or the link to one. Results do not
// come back through it. They arrive as effects, by ApplyLocked and ApplyNotices, or with a state, by ReconcileLocked and Adopt.
type Backend interface {
	// Propose makes one attempt to append an entry to the log of a group.
	Propose(ctx context.Context, group int, entry []byte)
	// Barrier waits until the replica has applied all that was committed in a group before the call.
	Barrier(ctx context.Context, group int) error
	// Accepts reports whether this process may propose a command. Env.Mu is held.
	Accepts(self sessions.ID, c wire.Command) bool
	// InContact reports whether a group has a leader that hears a quorum, as far as this process can tell.
	InContact(group int) bool
	// RoundTrip returns the measured round trip to the leader of a group, or from the leader to a quorum. It is 0 if unknown.
	RoundTrip(group int) time.Duration
	// NoQuorum returns ErrNoQuorum with who is missing. Env.Mu is not held.
	NoQuorum() error
	// Reconnected reports whether the way to the log has changed after a moment of the trust clock. Env.Mu is held.
	Reconnected(since time.Duration) bool

	// Describe is a linearizable read of a lock.
	Describe(ctx context.Context, name string) (locktype.LockInfo, error)
	// Holds is a linearizable read of whether a claim holds its lock.
	Holds(ctx context.Context, c RequestRef) (bool, error)
	// Blocker tells who is in the way of a claim that waits, without asking anybody.
	Blocker(c RequestRef) *locktype.HeldError
	// LastTick returns what the replica has applied of a job, or the zero JobInfo.
	LastTick(ctx context.Context, job string) locktype.JobInfo

	// Release frees the resources, once all goroutines of the node have ended.
	Release() error
}

// A RequestRef identifies a claim in the log.
type RequestRef struct {
	Session sessions.ID
	Name    string // of several, the first
	Seq     uint64
}

// A Router takes an acquire to the tier of its name. A nil session stands for the node's own.
type Router interface {
	Route(ctx context.Context, s *Session, r AcquireArgs, wait bool) (*Hold, error)
}
