package quorumlock

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Hold represents a granted lock. It ends when the lock is released or lost. A Hold is safe for concurrent use.
//
// A hold alone does not protect a store: a process can be paused for longer than its lease between its last check of
// Err and its write. Pass [Hold.Token] with each write, and make the store reject older tokens. See package [fencing].
type Hold session.Hold

func (h *Hold) impl() *session.Hold { return (*session.Hold)(h) }

// Name returns the name of the lock.
func (h *Hold) Name() string { return h.impl().Name() }

// Token returns the fencing token, which is larger than the token of every earlier hold of this name. Shared holds that
// overlap have the same token.
//
// For a hold on several names, Token returns the largest of their tokens, which is valid for each name (see
// [Hold.TokenFor]). If the names are in different Raft groups (Options.Groups), no token is valid for all of them, and
// Token returns zero, which every guard of package fencing rejects.
func (h *Hold) Token() fencing.Token { return h.impl().Token() }

// Session returns the session that owns the hold.
//
// Fast locks (unreplicated locks, see [FastPrefix]) are an exception. Their names are divided into slots (shards of the
// in-memory fast tier), and the node opens a separate session, with its own ID, in each slot that it uses. For a fast
// lock, Session returns that slot session, which ends with ErrSessionClosed when the process has not used the slot for
// a while. You can still acquire locks through a slot session that has ended: it forwards the calls to the Session or
// Node on which you acquired the fast lock.
func (h *Hold) Session() *Session { return (*Session)(h.impl().Session()) }

// Done returns a channel that is closed when the hold is released or lost. If the process was paused, the channel is
// closed shortly after it resumes, whereas [Hold.Err] reports the loss immediately.
func (h *Hold) Done() <-chan struct{} { return h.impl().Done() }

// Err returns nil while the lock is held. After a loss it returns a [*LostError], which matches ErrLost and the cause
// of the loss. After Release it returns [ErrNotHeld].
//
// Err does not use the network. It reads the clock, so it is accurate even in a process that has just resumed from a
// long pause and has not run any timer yet.
func (h *Hold) Err() error { return h.impl().Err() }

// Remaining returns how long the lock is guaranteed to stay held if the cluster stops responding now, or 0 if the hold
// has ended. The result stays well above 0 while renewals succeed.
//
// With Options.Discover, a founding may end the hold sooner. The new cluster still grants the lock to nobody for that
// long, unless the hold is released or its session closed. So release a lost hold too, once its work has stopped.
//
// A node that is closed and opened again on its Dir frees its former locks at once, so stop their work first.
func (h *Hold) Remaining() time.Duration { return h.impl().Remaining() }

// Context returns a copy of parent that is canceled when the hold ends. [context.Cause] then returns a [*LostError], or
// ErrNotHeld after Release. Call cancel when the context is no longer needed.
//
// The hold is in use until you call cancel or Release. [Node.Shutdown] and [Session.Close] cancel the context of such a
// hold, but keep its lock until then. They free any other lock at once.
//
// The context's Err method reads the clock as [Hold.Err] does, so it is accurate even before Done is closed. If parent
// derives from the context of another hold, Err checks that hold too. If parent is nil, the returned context is already
// canceled, with a cause matching ErrInvalid.
func (h *Hold) Context(parent context.Context) (ctx context.Context, cancel context.CancelFunc) {
	return h.impl().Context(parent)
}

// Validate checks with the cluster that this hold still has the lock, and returns nil if it did at some moment during
// the call. Otherwise it returns the same error as [Hold.Err]. If ctx ends first, the error matches ctx's error (see
// [ErrNoQuorum]).
func (h *Hold) Validate(ctx context.Context) error { return h.impl().Validate(ctx) }

// Release releases the lock. In this process the hold ends immediately, and Release returns when the cluster has freed
// the lock for the next waiter. It affects only this hold, never a newer hold of the same name. It is idempotent: every
// call returns nil once the lock is free. If the hold was already lost, Release returns the [*LostError].
//
// With [Linger], Release returns at once and this process keeps the lock cached.
//
// If ctx ends first, the release continues in the background, and the error matches ctx's error (see [ErrNoQuorum]). If
// ctx has already ended, Release still waits up to one election timeout, so that a deferred Release works after a
// cancellation.
func (h *Hold) Release(ctx context.Context) error { return h.impl().Release(ctx) }

// Names returns the names of the hold's locks, sorted.
func (h *Hold) Names() []string { return h.impl().Names() }

// TokenFor returns the fencing token for one of the hold's names, or zero for any other name.
func (h *Hold) TokenFor(name string) fencing.Token { return h.impl().TokenFor(name) }

// Mode returns the mode in which the lock is held.
func (h *Hold) Mode() Mode { return h.impl().Mode() }

// Slots returns the indexes of this hold's permits of a counted lock (a semaphore, see [Limit]), in ascending order.
// Here a slot is one of the semaphore's numbered permits. For the slots (shards) of the fast tier, see [Node.Slots].
//
// No other holder has the same permits, so each of N workers can use its permit's index to pick its own share of the
// work. The tokens of a permit only grow, like those of a name.
func (h *Hold) Slots() []int { return h.impl().Slots() }

// YieldRequests returns a channel that delivers requests to release the lock (see [Admin.RequestYield]). The channel
// buffers the latest request, and the holder decides whether to comply. A request can be lost if this replica falls so
// far behind that it receives a snapshot.
func (h *Hold) YieldRequests() <-chan YieldRequest { return h.impl().YieldRequests() }

// Downgrade converts an exclusive hold to a shared one without releasing the lock. The hold keeps its token, and shared
// waiters are granted the lock. Downgrading a shared hold does nothing. There is no upgrade, because two readers that
// both waited to write would deadlock.
//
// Downgrade returns the [*LostError] if the hold was lost, ErrNotHeld after Release, an error matching ErrMode for a
// counted lock or several names, or ErrBusy if the node's send queue is full. If ctx ends first, the error matches
// ctx's error, and the mode may or may not change (see [ErrNoQuorum]).
func (h *Hold) Downgrade(ctx context.Context) error { return h.impl().Downgrade(ctx) }

// SetValue changes the value that the hold publishes (see [Value]). It works for a hold in any mode, and on several
// names. It returns ErrInvalid for an invalid value, and the errors of [Hold.Downgrade] other than ErrMode.
func (h *Hold) SetValue(ctx context.Context, value string) error {
	return h.impl().SetValue(ctx, value)
}

// HandOver passes an exclusive lock to a waiting session, ahead of earlier waiters. If that session is not waiting for
// the lock, HandOver returns [ErrNoWaiter] and the hold continues. Otherwise the hold ends immediately in this process,
// as after Release.
//
// If the session stops waiting during the call, HandOver returns ErrNoWaiter although the hold has ended. The next
// waiter then gets the lock, as after a loss: if the hold was acquired with [LockDelay], only after that delay.
// HandOver also returns the errors of Release, and ErrMode for a hold that is not exclusive or has several names.
func (h *Hold) HandOver(ctx context.Context, to sessions.ID) error {
	return h.impl().HandOver(ctx, to)
}

func asHold(h *session.Hold, err error) (*Hold, error) { return (*Hold)(h), err }
