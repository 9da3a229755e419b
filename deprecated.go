package quorumlock

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/sessions"
)

// This file keeps programs written for earlier releases working. No other code depends on it.

// Exclusive is the former name of ModeExclusive.
//
// Deprecated: Use [ModeExclusive].
const Exclusive = ModeExclusive

// Counted is the former name of ModeCounted.
//
// Deprecated: Use [ModeCounted].
const Counted = ModeCounted

// EventPicture is the former name of EventSnapshot.
//
// Deprecated: Use [EventSnapshot].
const EventPicture = EventSnapshot

// MaxWaiters is the former name of MaxQueue.
//
// Deprecated: Use [MaxQueue].
func MaxWaiters(waiters int) AcquireOption { return MaxQueue(waiters) }

// Share is the former name of Shared.
//
// Deprecated: Use [Shared].
func Share() AcquireOption { return Shared() }

// Remote is the former name of RemoteClient.
//
// Deprecated: Use [RemoteClient].
func Remote() SessionOption { return RemoteClient() }

// WithOwner is the former name of Owner.
//
// Deprecated: Use [Owner].
func WithOwner(name string) SessionOption { return Owner(name) }

// WithTTL is the former name of TTL.
//
// Deprecated: Use [TTL].
func WithTTL(ttl time.Duration) SessionOption { return TTL(ttl) }

var (
	// ErrName matches the error for an invalid name or set of names.
	//
	// Deprecated: Use [ErrInvalid] or [InvalidError].
	ErrName = errs.ErrName
	// ErrNameTwice matches the error for a set with a duplicate name.
	//
	// Deprecated: Use [ErrInvalid] or [InvalidError].
	ErrNameTwice = errs.ErrNameTwice
	// ErrTooManyNames matches the error for more than MaxNames names.
	//
	// Deprecated: Use [ErrInvalid] or [InvalidError].
	ErrTooManyNames = errs.ErrTooManyNames
	// ErrDuration matches the error for an invalid MaxHold, MinHold or LockDelay.
	//
	// Deprecated: Use [ErrInvalid] or [InvalidError].
	ErrDuration = errs.ErrDuration
	// ErrReason matches the error for an invalid Audit.
	//
	// Deprecated: Use [ErrInvalid] or [InvalidError].
	ErrReason = errs.ErrReason
	// ErrValue matches the error for an invalid Value.
	//
	// Deprecated: Use [ErrInvalid] or [InvalidError].
	ErrValue = errs.ErrValue
	// ErrNilContext matches the error for a nil context.
	//
	// Deprecated: Use [ErrInvalid] or [InvalidError].
	ErrNilContext = errs.ErrNilContext
	// ErrUpgrade is returned by Hold.Upgrade. It matches ErrMode.
	//
	// Deprecated: Release the hold, and acquire the lock exclusively.
	ErrUpgrade = errs.ErrUpgrade
)

// Backup calls Admin.Backup.
//
// Deprecated: Use [Admin.Backup].
func (n *Node) Backup(ctx context.Context, w io.Writer) error {
	return n.Admin().Backup(ctx, w)
}

// ForceClose calls Admin.ForceClose.
//
// Deprecated: Use [Admin.ForceClose].
func (n *Node) ForceClose(ctx context.Context, id sessions.ID, by, reason string) error {
	return n.Admin().ForceClose(ctx, id, Audit{By: by, Reason: reason})
}

// ForceRelease calls Admin.ForceRelease.
//
// Deprecated: Use [Admin.ForceRelease].
func (n *Node) ForceRelease(ctx context.Context, name string, token fencing.Token, by, reason string) error {
	return n.Admin().ForceRelease(ctx, name, token, Audit{By: by, Reason: reason})
}

// RequestYield calls Admin.RequestYield.
//
// Deprecated: Use [Admin.RequestYield].
func (n *Node) RequestYield(ctx context.Context, name, by, reason string) error {
	return n.Admin().RequestYield(ctx, name, Audit{By: by, Reason: reason})
}

// ForgetJob calls Admin.ForgetJob.
//
// Deprecated: Use [Admin.ForgetJob].
func (n *Node) ForgetJob(ctx context.Context, job string) error {
	return n.Admin().ForgetJob(ctx, job)
}

// Quorum calls Admin.CheckQuorum.
//
// Deprecated: Use [Admin.CheckQuorum].
func (n *Node) Quorum(ctx context.Context) []error {
	return n.Admin().CheckQuorum(ctx)
}

// TransferLeadership calls Admin.TransferLeadership.
//
// Deprecated: Use [Admin.TransferLeadership].
func (n *Node) TransferLeadership(ctx context.Context, to uint64, groups ...int) error {
	return n.Admin().TransferLeadership(ctx, to, groups...)
}

// Resize calls Admin.Resize. The error for an invalid limit also matches ErrPermits.
//
// Deprecated: Use [Admin.Resize].
func (n *Node) Resize(ctx context.Context, name string, limit int) error {
	err := n.Admin().Resize(ctx, name, limit)
	// An *InvalidError matches any other *InvalidError about the same argument.
	if errors.Is(err, check.InvalidLimit(limit)) {
		return legacyLimitError{err}
	}
	return err
}

// A legacyLimitError makes the error for an invalid limit also match ErrPermits, which earlier releases returned for
// it. It omits the text of ErrPermits ("the lock has too few permits"), which would mislead here.
type legacyLimitError struct{ error }

func (e legacyLimitError) Unwrap() []error { return []error{e.error, ErrPermits} }

// Members calls Admin.Members, and sets Member.Leader and Member.NoVote.
//
// Deprecated: Use [Admin.Members].
func (n *Node) Members(ctx context.Context) ([]Member, error) {
	// Admin.Members sets neither field. Leader would make its results differ after an election although the membership
	// is the same, and NoVote is only the former name of NonVoting.
	members, err := n.Admin().Members(ctx)
	leader := n.impl().Role().Leader() // of the first Raft group, as far as this node knows
	for i := range members {
		m := &members[i]
		m.Leader, m.NoVote = m.ID == leader, m.NonVoting
	}
	return members, err
}

// A ChangeOption configures Node.AddReplica, Node.RemoveReplica or Node.ReplaceReplica.
//
// Deprecated: Use the methods of [Admin].
type ChangeOption func(*changeOptions)

type changeOptions struct {
	progress func(replica uint64, step Step)
}

// OnProgress calls f at each step of a membership change, in the goroutine of the call.
//
// Deprecated: Use Replacement.OnStep.
func OnProgress(f func(replica uint64, step Step)) ChangeOption {
	return func(o *changeOptions) { o.progress = f }
}

// reportProgress calls the OnProgress callback in opts, if there is one.
func reportProgress(opts []ChangeOption, replica uint64, step Step) {
	var o changeOptions
	for _, opt := range opts {
		if opt != nil {
			opt(&o)
		}
	}
	if o.progress != nil {
		o.progress(replica, step)
	}
}

// AddReplica calls Admin.AddReplica.
//
// Deprecated: Use [Admin.AddReplica].
func (n *Node) AddReplica(ctx context.Context, id uint64, address string, opts ...ChangeOption) error {
	if err := n.Admin().AddReplica(ctx, id, address); err != nil {
		return err
	}
	reportProgress(opts, id, StepAdded)
	return nil
}

// RemoveReplica calls Admin.RemoveReplica.
//
// Deprecated: Use [Admin.RemoveReplica].
func (n *Node) RemoveReplica(ctx context.Context, id uint64, opts ...ChangeOption) error {
	if err := n.Admin().RemoveReplica(ctx, id); err != nil {
		return err
	}
	reportProgress(opts, id, StepRemoved)
	return nil
}

// ReplaceReplica calls Admin.ReplaceReplica.
//
// Deprecated: Use [Admin.ReplaceReplica].
func (n *Node) ReplaceReplica(ctx context.Context, dead, id uint64, address string, opts ...ChangeOption) error {
	return n.Admin().ReplaceReplica(ctx, Replacement{Dead: dead, ID: id, Address: address, OnStep: func(step Step) {
		if step == StepRemoved {
			reportProgress(opts, dead, step)
		} else {
			reportProgress(opts, id, step)
		}
	}})
}

// Upgrade always fails, because two readers that both waited to write would deadlock. It returns the error of
// [Hold.Err] if the hold has ended, and otherwise ErrUpgrade.
//
// Deprecated: Release the hold, and acquire the lock exclusively.
func (h *Hold) Upgrade(ctx context.Context) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	if err := h.Err(); err != nil {
		return err
	}
	return ErrUpgrade
}

// Locker returns the named lock as a sync.Locker, which goroutines may share.
//
// Lock waits indefinitely, even without a quorum and across lost sessions. It panics if the lock can never be granted,
// as with ErrInvalid, ErrMode or ErrClosed. Unlock does not wait for the cluster. If the lock was lost, Unlock passes
// the *LostError to the callback, or panics with it if the callback is nil. Unlock of an unlocked Locker panics.
//
// Deprecated: Use [Node.Do] or [Node.Acquire]. Code under a Locker has no fencing token, and keeps running after the
// lock is lost.
func (n *Node) Locker(name string, lost func(err error)) sync.Locker {
	return &syncLocker{node: n, name: name, onLost: lost, sem: make(chan struct{}, 1)}
}
