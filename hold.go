package quorumlock

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Hold is a granted lock, until it is released or lost. It is safe for concurrent use.
//
// A hold by itself does not protect a store: a process can be stopped between its last
// check of Err and its write, for longer than its lease. Pass Token to the store with each
// write, and let the store refuse an older one; see package fencing.
type Hold session.Hold

func (h *Hold) impl() *session.Hold { return (*session.Hold)(h) }

// Name returns the name of the lock.
func (h *Hold) Name() string { return h.impl().Name() }

// Token returns the fencing token, which is larger than that of every earlier hold of this
// name. Readers that overlap have the same one. For a hold on several names it is the
// largest of their tokens, which is valid for each of them; see TokenFor. If those names
// are in different groups (Options.Groups) no token is valid for all, and Token returns
// zero, which every guard of package fencing refuses.
func (h *Hold) Token() fencing.Token { return h.impl().Token() }

// Session returns the session that the hold belongs to. For a lock of the fast tier it is one
// in the lock's slot, with an id of its own. What is acquired through that one belongs to the
// session, or the node, that was asked for the lock. Once the process has not used the slot for
// a while, that one ends with ErrSessionClosed, and its acquires still work.
func (h *Hold) Session() *Session { return (*Session)(h.impl().Session()) }

// Done returns a channel that is closed when the hold is released or lost. If the process
// was stopped, the channel is closed soon after it resumes; Err reports the loss
// immediately.
func (h *Hold) Done() <-chan struct{} { return h.impl().Done() }

// Err returns nil while the lock is held. After a loss it returns a *LostError, which
// matches ErrLost and its cause; after Release it returns ErrNotHeld. It checks the clock
// itself, so it is right in a process that has just woken from a long stop, before any
// timer has run. It needs no network.
func (h *Hold) Err() error { return h.impl().Err() }

// Remaining returns for how long the lock is certainly held even if the cluster is not
// heard again: 0 once it is not held. While renewals succeed it stays well above 0.
func (h *Hold) Remaining() time.Duration { return h.impl().Remaining() }

// Context returns a copy of parent that ends when the hold does. context.Cause then returns
// a *LostError, or ErrNotHeld after Release. Its Err checks the clock as Hold.Err does, so
// it is right before Done is closed. If parent derives from the context of another hold, Err
// checks that hold too. Call cancel when the context is no longer needed. With a nil parent the
// copy has ended, with a cause matching ErrInvalid.
func (h *Hold) Context(parent context.Context) (ctx context.Context, cancel context.CancelFunc) {
	return h.impl().Context(parent)
}

// Validate asks the cluster whether the lock is held by this hold, and returns nil if it
// was at some moment during the call. Otherwise it returns the error of Err, or an error
// matching ctx's error if ctx ended first: see ErrNoQuorum.
func (h *Hold) Validate(ctx context.Context) error { return h.impl().Validate(ctx) }

// Release releases the lock. The hold is over for this process at once, and Release returns
// when the cluster has freed the lock for the next waiter. It ends only this hold, never a
// newer one of the same name. It is idempotent: every call returns nil once the lock is
// free.
//
// If the lock lingers (Linger), Release returns at once, and this process keeps the lock.
//
// When ctx ends first, the release continues in the background, and the error matches ctx's
// error: see ErrNoQuorum. If ctx had ended before the call, Release still waits for up to
// an election timeout, so that a deferred Release after a cancellation works. If the hold
// was lost before, Release returns the *LostError.
func (h *Hold) Release(ctx context.Context) error { return h.impl().Release(ctx) }

// Names returns the names of the locks, in order.
func (h *Hold) Names() []string { return h.impl().Names() }

// TokenFor returns the fencing token for one of the hold's names, and zero for any other
// name.
func (h *Hold) TokenFor(name string) fencing.Token { return h.impl().TokenFor(name) }

// Mode returns the mode in which the lock is held.
func (h *Hold) Mode() Mode { return h.impl().Mode() }

// Slots returns the permits of a counted lock that this hold has, in ascending order. No
// other holder has any of them, so each of N workers can own the shard with its slot's
// number. The tokens of a slot only grow, as those of a name do.
func (h *Hold) Slots() []int { return h.impl().Slots() }

// YieldRequests returns a channel on which the holder receives requests to give the lock
// up; see Admin.RequestYield. It holds the latest request, and the holder decides. A
// request can be lost if this replica falls so far behind that it receives a snapshot.
func (h *Hold) YieldRequests() <-chan YieldRequest { return h.impl().YieldRequests() }

// Downgrade turns an exclusive hold into a shared one, without releasing the lock in
// between. The hold keeps its token, and shared waiters are granted. There is no upgrade:
// two readers that both wait to write would wait for each other. Downgrade of a shared hold
// does nothing.
//
// It returns the *LostError if the hold was lost; ErrNotHeld after Release; an error
// matching ErrMode for counted locks and for several names; ErrBusy; or an error matching
// ctx's error if ctx ended first. It is then unknown whether the mode changes: see
// ErrNoQuorum.
func (h *Hold) Downgrade(ctx context.Context) error { return h.impl().Downgrade(ctx) }

// SetValue changes the value that the hold publishes: see Value. Errors are those of
// Downgrade, and ErrInvalid.
func (h *Hold) SetValue(ctx context.Context, value string) error {
	return h.impl().SetValue(ctx, value)
}

// HandOver gives an exclusive lock to a session that waits for it, ahead of earlier
// waiters. If the session does not wait for the lock, HandOver returns ErrNoWaiter, and the
// hold goes on. Otherwise the hold is over for this process at once, as after Release. If
// the session stops waiting at that very moment, the next waiter gets the lock, and
// HandOver returns ErrNoWaiter with the hold over, and its LockDelay applies as after a loss.
// Other errors are those of Release, and ErrMode for a hold that is not exclusive or has
// several names.
func (h *Hold) HandOver(ctx context.Context, to sessions.ID) error {
	return h.impl().HandOver(ctx, to)
}

func asHold(h *session.Hold, err error) (*Hold, error) { return (*Hold)(h), err }
