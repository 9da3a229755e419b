package redistier

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
)

// Locks is the set of lock operations that quorumlock and Redis have in common. It omits quorumlock's per-call options.
type Locks interface {
	// Acquire takes the named lock, waiting in arrival order until it is free. If ctx ends first, the error matches
	// both ctx's error and quorumlock.ErrHeld.
	Acquire(ctx context.Context, name string) (Hold, error)
	// TryAcquire takes the lock if it is free and has no waiters. Otherwise its error matches quorumlock.ErrHeld.
	TryAcquire(ctx context.Context, name string) (Hold, error)
	// Do runs fn while it holds the lock. The context given to fn ends if the lock is lost, and the
	// error then matches quorumlock.ErrLost, even if fn returned nil.
	Do(ctx context.Context, name string, fn func(ctx context.Context, token fencing.Token) error) error
}

// A Hold is a held lock. *quorumlock.Hold implements it.
type Hold interface {
	Name() string
	Token() fencing.Token
	// Done returns a channel that is closed when the lock is released or lost.
	Done() <-chan struct{}
	// Err returns nil while the lock is held, a *quorumlock.LostError after a loss, and quorumlock.ErrNotHeld after
	// Release. It checks the local clock and does not use the network.
	Err() error
	// Remaining returns how long the lock stays held without another renewal.
	Remaining() time.Duration
	// Context returns a copy of parent that ends when the hold does. Call cancel when it is no
	// longer needed.
	Context(parent context.Context) (ctx context.Context, cancel context.CancelFunc)
	// Release frees the lock for the next waiter. If the lock was already lost, it returns a *quorumlock.LostError.
	Release(ctx context.Context) error
}

var (
	_ Locks = (*Locker)(nil)
	_ Hold  = (*quorumlock.Hold)(nil)
)

// FromNode returns Locks backed by a quorumlock cluster, which never has two holders. The node may be a replica or a
// client from package remote.
func FromNode(node *quorumlock.Node) Locks { return nodeLocks{node} }

type nodeLocks struct{ node *quorumlock.Node }

func (l nodeLocks) Acquire(ctx context.Context, name string) (Hold, error) {
	return asHold(l.node.Acquire(ctx, name))
}

func (l nodeLocks) TryAcquire(ctx context.Context, name string) (Hold, error) {
	return asHold(l.node.TryAcquire(ctx, name))
}

func (l nodeLocks) Do(ctx context.Context, name string, fn func(ctx context.Context, token fencing.Token) error) error {
	return l.node.Do(ctx, name, fn)
}

func asHold(h *quorumlock.Hold, err error) (Hold, error) {
	if err != nil {
		return nil, err // avoid a non-nil interface that holds a nil pointer
	}
	return h, nil
}
