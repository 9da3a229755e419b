package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// An Admin has the operators' calls of a node. See quorumlock.Admin.
type Admin struct{ n *Node }

// Admin implements quorumlock.Node.Admin.
func (n *Node) Admin() *Admin { return &Admin{n} }

// AddReplica implements quorumlock.Admin.AddReplica.
func (a *Admin) AddReplica(ctx context.Context, id uint64, address string) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	if err := members.Check(id, address); err != nil {
		return err
	}
	r, err := a.n.asReplica()
	if err != nil {
		return err
	}
	return r.roster.AddReplica(ctx, id, address)
}

// RemoveReplica implements quorumlock.Admin.RemoveReplica.
func (a *Admin) RemoveReplica(ctx context.Context, id uint64) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	r, err := a.n.asReplica()
	if err != nil {
		return err
	}
	return r.roster.RemoveReplica(ctx, id)
}

// ReplaceReplica implements quorumlock.Admin.ReplaceReplica.
func (a *Admin) ReplaceReplica(ctx context.Context, r locktype.Replacement) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	if err := members.Check(r.ID, r.Address); err != nil {
		return err
	}
	if r.ID == r.Dead {
		return fmt.Errorf("%w: %d is the one to be replaced: the new one needs an id that was never used", errs.ErrUsedReplica, r.ID)
	}
	own, err := a.n.asReplica()
	if err != nil {
		return err
	}
	return own.roster.ReplaceReplica(ctx, r)
}

// TransferLeadership implements quorumlock.Admin.TransferLeadership.
func (a *Admin) TransferLeadership(ctx context.Context, to uint64, groups ...int) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	for _, i := range groups {
		if all := len(a.n.holder.Groups()); i < 0 || i >= all {
			return fmt.Errorf("%w: no group %d of %d", errs.ErrGroups, i, all)
		}
	}
	r, err := a.n.asReplica()
	if err != nil {
		return err
	}
	return r.roster.TransferLeadership(ctx, to, groups)
}

// ForceRelease implements quorumlock.Admin.ForceRelease.
func (a *Admin) ForceRelease(ctx context.Context, name string, token fencing.Token, audit locktype.Audit) error {
	return a.n.force(ctx, name, audit, wire.Command{Op: wire.Revoke, Name: name, More: &wire.More{Token: token}})
}

// ForceClose implements quorumlock.Admin.ForceClose.
func (a *Admin) ForceClose(ctx context.Context, id sessions.ID, audit locktype.Audit) error {
	return a.n.force(ctx, "", audit, wire.Command{Op: wire.Evict, More: &wire.More{Who: id}})
}

// RequestYield implements quorumlock.Admin.RequestYield.
func (a *Admin) RequestYield(ctx context.Context, name string, audit locktype.Audit) error {
	return a.n.force(ctx, name, audit, wire.Command{Op: wire.Ask, Name: name, More: &wire.More{}})
}

// Resize implements quorumlock.Admin.Resize.
func (a *Admin) Resize(ctx context.Context, name string, limit int) error {
	if err := check.Call(ctx, name); err != nil {
		return err
	}
	if limit < 1 || limit > wire.MaxPermits {
		return check.InvalidLimit(limit)
	}
	return a.n.manage(ctx, name, wire.Command{Op: wire.Resize, Name: name, More: &wire.More{Of: uint64(limit)}})
}

// Members implements quorumlock.Admin.Members.
func (a *Admin) Members(ctx context.Context) ([]locktype.Member, error) { return a.n.role.members(ctx) }

// CheckQuorum implements quorumlock.Admin.CheckQuorum.
func (a *Admin) CheckQuorum(ctx context.Context) []error {
	groups := a.n.holder.Groups()
	answers := make([]error, len(groups))
	_ = proc.Parallel(groups, func(g *session.Group) error { // each has an error of its own
		if answers[g.Index] = check.Context(ctx); answers[g.Index] == nil {
			answers[g.Index] = g.Barrier(ctx)
		}
		return nil
	})
	return answers
}

// ForgetJob implements quorumlock.Admin.ForgetJob.
func (a *Admin) ForgetJob(ctx context.Context, job string) error {
	if err := check.Call(ctx, job); err != nil {
		return err
	}
	return a.n.holder.GroupOf(job).Call(ctx, job, wire.Command{Op: wire.Forget, Name: job, More: &wire.More{}})
}

// Backup implements quorumlock.Admin.Backup.
func (a *Admin) Backup(ctx context.Context, w io.Writer) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	if w == nil {
		return fmt.Errorf("%w: nil writer", errs.ErrBackup)
	}
	r, ok := a.n.role.(*replicaRole)
	if !ok {
		return errs.ErrNotReplica
	}
	return backup.Write(ctx, r.local, r.dir, w)
}

func (n *Node) force(ctx context.Context, name string, audit locktype.Audit, c wire.Command) error {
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
	if _, ok := n.role.(*replicaRole); !ok && c.Op != wire.Ask { // the owner of a slot would end the link
		return fmt.Errorf("%s %q: %w", c.Op, name, errs.ErrNotReplica)
	}
	c.More.By, c.More.Reason = audit.By, audit.Reason
	if c.Op != wire.Evict {
		return n.manage(ctx, name, c)
	}
	err := n.holder.Evict(ctx, c)
	if errors.Is(err, errs.ErrNotHeld) {
		if inSlot := n.tier.Evict(ctx, c); !errors.Is(inSlot, errs.ErrNotHeld) {
			return inSlot
		}
	}
	return err
}

// manage asks for something about a name, in the tier of that.
func (n *Node) manage(ctx context.Context, name string, c wire.Command) error {
	if shard.IsFast(name) {
		return n.tier.Manage(ctx, name, c)
	}
	return n.holder.GroupOf(name).Call(ctx, name, c)
}

// asReplica returns the role of a replica, or why this node cannot act as one.
func (n *Node) asReplica() (*replicaRole, error) {
	if r, ok := n.role.(*replicaRole); ok {
		return r, nil
	}
	return nil, cmp.Or(n.holder.Err(), errs.ErrNotReplica)
}
