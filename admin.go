package quorumlock

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// An Admin administers the cluster: its membership, leadership and backups, and the locks of other processes.
// [Node.Admin] returns it. An Admin is safe for concurrent use. Its methods return ErrClosed once the node is closed,
// although a node without a replica may return ErrNotReplica instead.
//
// Each call takes effect for the whole cluster, and can be made on any replica. Methods marked "replicas only" return
// [ErrNotReplica] on a client (a node without a replica). They work on every instance with Options.Discover, which
// forwards them to the leader, except that AddReplica and ReplaceReplica return [ErrMember] there. If ctx ends first,
// a call returns at once with an error that matches ctx's error. The change may still take effect shortly afterwards,
// and it is safe to repeat the call.
type Admin struct{ node *Node }

// AddReplica adds a new replica to the cluster, and returns once it is a member. Replicas only.
//
// id must never have been used, and address is where the other replicas dial the new one. Start the new replica with
// Options.Join and an empty Dir, before or after the call. It begins as a non-voter. When it has caught up, it becomes
// a voter if there are fewer than MaxVoters voters and its Options.NonVoting is not set.
//
// The call waits until this node is ready (see [Node.Ready]). So if the cluster was started from a backup, no replica
// joins before that backup is restored. The call is idempotent: it succeeds if id is already a member. Repeating it can
// correct the address of a member that has never been reached.
//
// If the replica cannot be added, nothing changes and the error matches [ErrMember], and also ErrUsedReplica if id was
// removed. If ctx ends first, the error matches ctx's error and either ErrUnfinished or ErrNoQuorum, and the change may
// still take effect.
func (a *Admin) AddReplica(ctx context.Context, id uint64, address string) error {
	if err := cmp.Or(check.Context(ctx), members.Check(id, address)); err != nil {
		return err
	}
	operator, err := a.node.impl().Operator()
	if err != nil {
		return err
	}
	return operator.AddReplica(ctx, id, address)
}

// RemoveReplica permanently removes a replica, dead or alive, and returns once it is no longer a member. Replicas only.
//
// The ID can never be used again. If the replica is the leader, leadership is transferred first. If it is running or
// restarts, the other replicas reject it: its calls return ErrRemoved, and its locks are lost.
//
// RemoveReplica succeeds if the replica was already removed. It changes nothing and returns an error matching
// [ErrLastVoter] if the replica is the only voter; [ErrMajority] if too few of the other voters are reachable, because
// no further change would be possible; or [ErrNotMember].
//
// With several groups, all groups are checked before the first is changed. If another replica fails in between, the
// replica may be removed from only some groups: repeat the call to finish. If ctx ends first, the error matches ctx's
// error and either ErrUnfinished or ErrNoQuorum, and the change may still take effect.
func (a *Admin) RemoveReplica(ctx context.Context, id uint64) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	operator, err := a.node.impl().Operator()
	if err != nil {
		return err
	}
	return operator.RemoveReplica(ctx, id)
}

// ReplaceReplica replaces a dead replica with a new one. Replicas only.
//
// It removes the dead replica, adds the new one, and returns once the new one has caught up and votes in its place.
// Start the new replica with Options.Join and an empty Dir. Replacement.OnStep reports progress. After an error or a
// crash, repeating the call resumes the replacement.
//
// It changes nothing and returns an error matching [ErrReplicaAlive] if a reachable replica has heard from the dead one
// within the last two election timeouts. To move a working replica, add the new one first and then remove the old one.
// ReplaceReplica also returns the errors of [Admin.RemoveReplica] and [Admin.AddReplica].
func (a *Admin) ReplaceReplica(ctx context.Context, r Replacement) error {
	if err := cmp.Or(check.Context(ctx), members.Check(r.ID, r.Address)); err != nil {
		return err
	}
	if r.ID == r.Dead {
		return fmt.Errorf("%w: %d is the one to be replaced: the new replica needs an id that was never used", ErrUsedReplica, r.ID)
	}
	operator, err := a.node.impl().Operator()
	if err != nil {
		return err
	}
	return operator.ReplaceReplica(ctx, r)
}

// TransferLeadership makes the target replica the leader of the given Raft groups, or of all groups if none is given.
// Replicas only.
//
// It returns when this replica has learned of the new leader, and does nothing if the target already leads. Groups are
// numbered from 0, as in Status.Groups. The transfer ends no session or hold.
//
// Once a quorum has responded, the call waits at most one more election timeout, even if ctx allows longer. The leader
// accepts no entries for up to half of that time, which is too short for a session to expire.
//
// The error matches ErrNotMember if the target is not a voter, ErrGroups if a group does not exist, or ErrClosed. It
// matches [ErrTransfer] if the target did not become leader in time because it is down or behind, and also ctx's error
// if ctx ended first. Leadership may then still move shortly afterwards. If ctx ends before a quorum responds, the
// error matches ctx's error (see [ErrNoQuorum]).
func (a *Admin) TransferLeadership(ctx context.Context, target uint64, groups ...int) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	for _, i := range groups {
		if count := len(a.node.impl().SessionManager().Groups()); i < 0 || i >= count {
			return fmt.Errorf("%w: group %d does not exist: the number of groups is %d", ErrGroups, i, count)
		}
	}
	operator, err := a.node.impl().Operator()
	if err != nil {
		return err
	}
	return operator.TransferLeadership(ctx, target, groups)
}

// ForceRelease ends the hold (granted lock) with the given name and fencing token, without the holder's consent.
// Replicas only.
//
// The holder loses the hold with a [*RevokedError] that carries audit, possibly after the lock has been granted again.
// The next hold has a larger token, so a store that checks tokens rejects late writes of the former holder. A store
// that does not check tokens is unprotected: see [LockDelay].
//
// A hold on several names ends as a whole. Shared holds with the same token end together, because no store could
// distinguish them. A process that caches a lock (see [Linger]) reserves a block of tokens for it, and ForceRelease
// accepts any token of that block. That process may keep granting the lock from memory until it learns of the loss,
// with tokens below the next hold's.
//
// ForceRelease returns [ErrNotHeld] if there is no such hold, or ErrInvalid, ErrBusy or ErrClosed. If ctx ends first,
// the error matches ctx's error, and the hold may or may not end (see [ErrNoQuorum]).
func (a *Admin) ForceRelease(ctx context.Context, name string, token fencing.Token, audit Audit) error {
	if err := check.ContextAndName(ctx, name); err != nil {
		return err
	}
	operator, err := a.forcingOperator(wire.Revoke, name, audit)
	if err != nil {
		return err
	}
	return operator.ForceRelease(ctx, name, token, audit)
}

// ForceClose ends a session, with all its holds and waits, without its owner's consent. Replicas only.
//
// It returns [ErrNotHeld] if there is no such session. Its other errors are those of [Admin.ForceRelease].
func (a *Admin) ForceClose(ctx context.Context, id sessions.ID, audit Audit) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	operator, err := a.forcingOperator(wire.Evict, "" /* name */, audit)
	if err != nil {
		return err
	}
	return operator.ForceClose(ctx, id, audit)
}

// RaiseTokens makes later fencing tokens higher than those that any cluster with a correct clock has granted so far.
// It returns the floor, a token between the earlier ones and the later ones. Replicas only.
//
// Call it if a store rejects this cluster's tokens because another cluster has written to it. Stop the other cluster
// first. Never call it automatically after a rejection: a cluster that has been replaced would overwrite its successor.
//
// Holds keep their tokens, so a holder must acquire its lock again. A reader that joins earlier readers shares their
// old token. Locks with [Linger] stop lingering, and have old tokens until their process learns of that.
// All locks of the fast tier are lost, as when the replica that grants them crashes.
//
// With Options.Discover, the floor comes from the time on which most instances agree. Otherwise it comes from this
// replica's clock.
//
// The error matches ErrInvalid, ErrClosed, or ErrFormat if a replica's release is too old. If ctx ends first, the error
// matches ctx's error, and only some tokens may have been raised (see [ErrNoQuorum]).
func (a *Admin) RaiseTokens(ctx context.Context, audit Audit) (floor fencing.Token, err error) {
	if err := cmp.Or(check.Context(ctx), check.Audit(audit)); err != nil {
		return 0, err
	}
	operator, err := a.node.impl().Operator()
	if err != nil {
		return 0, err
	}
	return operator.RaiseTokens(ctx, audit)
}

// RequestYield asks the holders of the named lock to release it. They receive the request on [Hold.YieldRequests], and
// may ignore it. RequestYield returns [ErrNotHeld] if the lock has no holder. Its other errors are those of
// [Admin.ForceRelease].
func (a *Admin) RequestYield(ctx context.Context, name string, audit Audit) error {
	if err := cmp.Or(check.ContextAndName(ctx, name), check.Audit(audit)); err != nil {
		return err
	}
	return a.node.impl().CallByName(ctx, name, wire.Command{Op: wire.RequestYield, Name: name, Extras: &wire.Extras{By: audit.By, Reason: audit.Reason}})
}

// Resize changes the number of permits of a counted lock (a semaphore) that is in use. Added permits are granted to
// waiters at once. If the limit shrinks, holders keep their permits, and nothing is granted until enough are released.
// Waiters that need more permits than the new limit are rejected with ErrPermits.
//
// Resize returns ErrInvalid if limit is not between 1 and MaxPermits, ErrNotHeld if the lock has no holder or waiter,
// ErrMode if it is in use in another mode, ErrBusy or ErrClosed. If ctx ends first, the error matches ctx's error. A
// client returns ErrNoQuorum if its link (its connection to a replica) breaks first. In these last two cases, the limit
// may or may not change.
func (a *Admin) Resize(ctx context.Context, name string, limit int) error {
	if err := check.ContextAndName(ctx, name); err != nil {
		return err
	}
	if limit < 1 || limit > wire.MaxPermits {
		return check.InvalidLimit(limit)
	}
	return a.node.impl().CallByName(ctx, name, wire.Command{Op: wire.Resize, Name: name, Extras: &wire.Extras{Total: uint64(limit)}})
}

// Members returns the replicas of the cluster, sorted by ID. It is linearizable: it reflects every membership change
// that completed before the call. Addresses, and the data that replicas report about themselves, are this replica's
// local view. For the leaders, see Status.Groups. With [AllowStale], Members returns only the voters.
//
// The error matches ErrClosed, or ctx's error if ctx ends first (see [ErrNoQuorum]).
func (a *Admin) Members(ctx context.Context) ([]Member, error) {
	return a.node.impl().Role().Members(ctx)
}

// CheckQuorum checks in parallel that each Raft group has a responsive quorum. It returns one result per group, in the
// order of Status.Groups: nil, ErrClosed, or an error matching ctx's error if ctx ended first (see [ErrNoQuorum]).
func (a *Admin) CheckQuorum(ctx context.Context) []error {
	groups := a.node.impl().SessionManager().Groups()
	results := make([]error, len(groups))
	_ = proc.Parallel(groups, func(g *session.Group) error { // errors are returned per group
		if results[g.Index] = check.Context(ctx); results[g.Index] == nil {
			results[g.Index] = g.Barrier(ctx)
		}
		return nil
	})
	return results
}

// ForgetJob deletes a job and its last claimed tick (scheduled run), so that any tick can be claimed again, including
// old ones. Use it for a job that is no longer scheduled, or after a wrong clock has claimed a tick in the future. In
// the second case, correct the clock, call ForgetJob, and then claim the current time with [Node.ClaimTime], so that no
// earlier run is claimed twice. Unlike ForceRelease, ForgetJob takes no Audit, so the cluster does not record who
// called it.
//
// For a job of election.Cron, it also deletes the outcomes and the schedule that the cluster has recorded.
//
// ForgetJob returns [ErrNotHeld] for an unknown job. A client returns ErrNoQuorum if its link breaks before the
// response, and the job may or may not be deleted. The other errors are those of [Node.ClaimTick].
func (a *Admin) ForgetJob(ctx context.Context, job string) error {
	if err := check.ContextAndName(ctx, job); err != nil {
		return err
	}
	return a.node.whole().Jobs().ForgetJob(ctx, job)
}

// Backup writes the state of the running cluster to w. Replicas only.
//
// The backup contains a consistent snapshot of each Raft group, with everything that was committed before the call.
// Options.Restore restores it, and the command "quorumlock restore" describes it.
//
// Backup first writes the state to an unnamed file in Options.Dir and then copies it to w, so a slow w delays neither
// the log nor the locks. The disk needs space for one more snapshot until Backup returns. If ctx ends, Backup returns
// after the next write to w with an error that matches ErrBackup and ctx's error, and the partial output is
// recognizable as incomplete. Backup also returns the errors of w, of the temporary file and of [Node.Describe].
func (a *Admin) Backup(ctx context.Context, w io.Writer) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	if w == nil {
		return fmt.Errorf("%w: nil writer", ErrBackup)
	}
	if _, isClient := a.node.impl().Client(); isClient {
		return ErrNotReplica // even if the client is closed
	}
	operator, err := a.node.impl().Operator()
	if err != nil {
		return err
	}
	return operator.Backup(ctx, w)
}

// forcingOperator validates audit, and returns the operator for a forced release or close.
func (a *Admin) forcingOperator(op wire.Op, name string, audit Audit) (node.Operator, error) {
	if err := check.Audit(audit); err != nil {
		return nil, err
	}
	if _, isClient := a.node.impl().Client(); isClient {
		return nil, fmt.Errorf("%s %q: %w", op, name, ErrNotReplica)
	}
	return a.node.impl().Operator()
}
