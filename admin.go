package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// An Admin administers the cluster through one of its replicas: members, leaders, backups,
// and the locks of others. Node.Admin returns it. It is safe for concurrent use. Once its
// node is closed, its calls return ErrClosed.
//
// Each call takes effect for the whole cluster, and can be made on any replica. When ctx
// ends first, a call returns at once with an error that matches ctx's error. Its change may
// still take effect a moment later, and repeating the call is harmless.
type Admin struct{ node *Node }

// AddReplica adds a new replica to the cluster, and returns once it is a member. Start the
// replica with Options.Join and an empty Dir, before or after the call. id must never have
// been used; address is where the other replicas dial it. The replica has no vote at first.
// It is given one when it has caught up, if fewer than MaxVoters replicas have one and its
// Options.NonVoting is not set.
//
// The call waits until this node is ready (Ready), so no replica joins before a backup is
// restored. It is idempotent: it succeeds if id is a member already. The address of a
// member that was never heard can be corrected this way.
//
// Errors match ErrMember if the replica cannot be added, and ErrUsedReplica too if id was
// removed; nothing was changed then. If ctx ends first they match ctx's error, and
// ErrUnfinished or ErrNoQuorum: the change may still be made a moment later.
func (a *Admin) AddReplica(ctx context.Context, id uint64, address string) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	if err := members.Check(id, address); err != nil {
		return err
	}
	r, err := a.node.impl().Replica()
	if err != nil {
		return err
	}
	return r.Roster.AddReplica(ctx, id, address)
}

// RemoveReplica removes a replica from the cluster permanently, dead or alive, and returns
// once it is out. Its id can never be used again. If the replica runs, or comes back, the
// others refuse it: its calls return ErrRemoved, and its locks are lost. If it leads,
// leadership is transferred first.
//
// It changes nothing, and returns an error matching ErrLastVoter, if no other replica has a
// vote; ErrMajority, if too few of the other voters can be reached, since no further change
// would be possible; or ErrNotMember. It succeeds if the replica was removed already.
//
// With several groups, all are checked before the first is changed. If another replica is
// lost in between, the replica may be out of some groups only: repeat the call to finish.
// If ctx ends first the error matches ctx's error, and ErrUnfinished or ErrNoQuorum: the
// change may still be made a moment later.
func (a *Admin) RemoveReplica(ctx context.Context, id uint64) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	r, err := a.node.impl().Replica()
	if err != nil {
		return err
	}
	return r.Roster.RemoveReplica(ctx, id)
}

// ReplaceReplica replaces a dead replica by a new one. It removes the dead one, adds the
// new one, waits until that has caught up, and returns once it has the vote of the dead
// one. Start the new replica with Options.Join and an empty Dir. Replacement.OnStep reports
// progress. After an error or a crash, the same call continues where it was.
//
// It changes nothing, and returns an error matching ErrReplicaAlive, if a reachable replica
// heard the dead one within the last two election timeouts. To move a replica that works,
// add the new one first and then remove the old one. Other errors are those of
// RemoveReplica and AddReplica.
func (a *Admin) ReplaceReplica(ctx context.Context, r Replacement) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	if err := members.Check(r.ID, r.Address); err != nil {
		return err
	}
	if r.ID == r.Dead {
		return fmt.Errorf("%w: %d is the one to be replaced: the new one needs an id that was never used", ErrUsedReplica, r.ID)
	}
	local, err := a.node.impl().Replica()
	if err != nil {
		return err
	}
	return local.Roster.ReplaceReplica(ctx, r)
}

// TransferLeadership makes replica to the leader of the given groups, or of all groups if
// none is given, and returns when this replica has heard that it leads. Groups are numbered
// from 0, as in Status.Groups. It can be called on any node, and does nothing if to leads
// already. No session and no hold ends by it.
//
// Once a majority has answered, the call takes at most an election timeout, whatever ctx
// allows. The leader accepts no entries for up to half of that time, too short to cost a
// session.
//
// Errors match ErrNotMember if to has no vote; ErrGroups for a group that does not exist;
// ErrTransfer if to did not become leader in time, because it is down or behind, and ctx's
// error too if ctx ended first (leadership may still move a moment later); ctx's error if
// no majority answered before, see ErrNoQuorum; or ErrClosed.
func (a *Admin) TransferLeadership(ctx context.Context, to uint64, groups ...int) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	for _, i := range groups {
		if count := len(a.node.impl().Manager().Groups()); i < 0 || i >= count {
			return fmt.Errorf("%w: no group %d of %d", ErrGroups, i, count)
		}
	}
	r, err := a.node.impl().Replica()
	if err != nil {
		return err
	}
	return r.Roster.TransferLeadership(ctx, to, groups)
}

// ForceRelease ends the hold of a name that has this token, without its holder's consent.
// The holder loses the hold with a *RevokedError that has audit, possibly after the next
// grant. The next hold has a larger token, so a store that checks tokens refuses late
// writes of the former holder; one that does not is unprotected. See LockDelay.
//
// A hold on several names ends as a whole. Readers that share a token end together: no
// store could tell them apart. A lingering lock ends with any token of its block, and its process
// may acquire it again from memory until it learns of the loss, with tokens below the next hold's.
//
// It returns ErrNotHeld if nobody holds the name with this token; ErrInvalid; ErrBusy;
// ErrClosed; or an error matching ctx's error if ctx ended first. It is then unknown
// whether the hold ends: see ErrNoQuorum.
func (a *Admin) ForceRelease(ctx context.Context, name string, token fencing.Token, audit Audit) error {
	return a.override(ctx, name, audit, wire.Command{Op: wire.Revoke, Name: name, Extras: &wire.Extras{Token: token}})
}

// ForceClose ends a session without its owner's consent, and with it all its holds and
// waits. It returns ErrNotHeld if there is no such session; other errors are those of
// ForceRelease.
func (a *Admin) ForceClose(ctx context.Context, id sessions.ID, audit Audit) error {
	return a.override(ctx, "", audit, wire.Command{Op: wire.Evict, Extras: &wire.Extras{Target: id}})
}

// RequestYield asks the holders of a name to give it up: they receive the request on
// Hold.YieldRequests, and decide. It returns ErrNotHeld if nobody holds the name; other
// errors are those of ForceRelease.
func (a *Admin) RequestYield(ctx context.Context, name string, audit Audit) error {
	return a.override(ctx, name, audit, wire.Command{Op: wire.RequestYield, Name: name, Extras: &wire.Extras{}})
}

// Resize changes the number of permits of a counted lock that is in use. Added permits are
// granted to waiters at once. If there are fewer, holders keep theirs, and nothing is
// granted until enough are released. Waiters for more permits than the new limit are
// refused with ErrPermits.
//
// It returns ErrInvalid for a limit that is not 1 to MaxPermits; ErrNotHeld if nobody holds
// or waits for the name; ErrMode if the name is in use in another mode; ErrBusy; ErrClosed;
// an error matching ctx's error if ctx ended first; or on a client ErrNoQuorum if its link ended
// first. In the last two cases it is unknown whether the limit changes.
func (a *Admin) Resize(ctx context.Context, name string, limit int) error {
	if err := check.ContextAndName(ctx, name); err != nil {
		return err
	}
	if limit < 1 || limit > wire.MaxPermits {
		return check.InvalidLimit(limit)
	}
	return a.callByName(ctx, name, wire.Command{Op: wire.Resize, Name: name, Extras: &wire.Extras{Total: uint64(limit)}})
}

// Members returns the replicas of the cluster in the order of their ids. It is
// linearizable: it shows every change that was complete before the call. Addresses, and
// what the replicas report about themselves, are as this replica knows them. Status.Groups
// has the leaders. With AllowStale it shows those with a vote. Errors match ErrClosed, or ctx's error when ctx ended first: see
// ErrNoQuorum.
func (a *Admin) Members(ctx context.Context) ([]Member, error) {
	return a.node.impl().Role().Members(ctx)
}

// CheckQuorum asks all Raft groups at once whether a majority answers. It returns one
// result for each group, in the order of Status.Groups: nil, ErrClosed, or an error
// matching ctx's error if ctx ended first, see ErrNoQuorum.
func (a *Admin) CheckQuorum(ctx context.Context) []error {
	groups := a.node.impl().Manager().Groups()
	results := make([]error, len(groups))
	_ = proc.Parallel(groups, func(g *session.Group) error { // each has an error of its own
		if results[g.Index] = check.Context(ctx); results[g.Index] == nil {
			results[g.Index] = g.Barrier(ctx)
		}
		return nil
	})
	return results
}

// ForgetJob makes the cluster forget a job and its last tick. Any tick of it can then be
// claimed again, old ones too. Use it for a job that nobody runs any more, and after a
// wrong clock claimed a tick in the future. In that case, correct the clock first, then
// forget the job, then claim the present time by ClaimTime, so that no earlier run is
// claimed twice. The log does not record who called it.
//
// It returns ErrNotHeld for an unknown job, and on a client ErrNoQuorum if its link ended before
// the answer: the job may be forgotten or not. Other errors are those of ClaimTick.
func (a *Admin) ForgetJob(ctx context.Context, job string) error {
	if err := check.ContextAndName(ctx, job); err != nil {
		return err
	}
	return a.node.impl().Manager().GroupOf(job).Call(ctx, job, wire.Command{Op: wire.ForgetJob, Name: job, Extras: &wire.Extras{}})
}

// Backup writes the state of the cluster to w while the cluster goes on: everything that
// was committed before the call, and for each Raft group a consistent snapshot. See
// Options.Restore for its use, and InspectBackup for its contents. It can be called on any
// node.
//
// The state is first written to an unnamed file in Options.Dir, and from there to w, so a
// slow w delays neither the log nor the locks. The disk needs room for one more snapshot
// until Backup returns. When ctx ends, Backup returns after the next write to w with
// ErrBackup and ctx's error; what w has then is recognised as an incomplete backup. Other
// errors are those of w, of that file and of Describe.
func (a *Admin) Backup(ctx context.Context, w io.Writer) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	if w == nil {
		return fmt.Errorf("%w: nil writer", ErrBackup)
	}
	r, err := a.node.impl().Replica()
	if err != nil {
		return ErrNotReplica // also on a client that is closed
	}
	return r.Backup(ctx, w)
}

// override checks and sends a command that overrides a holder.
func (a *Admin) override(ctx context.Context, name string, audit Audit, c wire.Command) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	if c.Op != wire.Evict {
		if err := check.Name(name); err != nil {
			return err
		}
	}
	if err := check.Audit(audit); err != nil {
		return err
	}
	if _, isClient := a.node.impl().Client(); isClient && c.Op != wire.RequestYield { // the owner of a slot would end the link
		return fmt.Errorf("%s %q: %w", c.Op, name, ErrNotReplica)
	}
	c.Extras.By, c.Extras.Reason = audit.By, audit.Reason
	if c.Op != wire.Evict {
		return a.callByName(ctx, name, c)
	}
	err := a.node.impl().Manager().Evict(ctx, c)
	if errors.Is(err, ErrNotHeld) {
		if fastErr := a.node.impl().Tier().Evict(ctx, c); !errors.Is(fastErr, ErrNotHeld) {
			return fastErr
		}
	}
	return err
}

// callByName asks for something about a name, in the tier of that.
func (a *Admin) callByName(ctx context.Context, name string, c wire.Command) error {
	if shard.IsFast(name) {
		return a.node.impl().Tier().Manage(ctx, name, c)
	}
	return a.node.impl().Manager().GroupOf(name).Call(ctx, name, c)
}
