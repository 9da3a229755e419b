package node

import (
	"cmp"
	"context"
	"errors"
	"io"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// An Operator carries out the administrative calls that need a replica. The arguments must be valid.
type Operator interface {
	AddReplica(ctx context.Context, id uint64, address string) error
	RemoveReplica(ctx context.Context, id uint64) error
	ReplaceReplica(ctx context.Context, r locktype.Replacement) error
	TransferLeadership(ctx context.Context, target uint64, groups []int) error
	ForceRelease(ctx context.Context, name string, token fencing.Token, audit locktype.Audit) error
	ForceClose(ctx context.Context, id sessions.ID, audit locktype.Audit) error
	RaiseTokens(ctx context.Context, audit locktype.Audit) (fencing.Token, error)
	Backup(ctx context.Context, w io.Writer) error
}

// Operator returns the node's Operator. For a client it returns ErrNotReplica, or the reason why the client has failed.
func (n *Node) Operator() (Operator, error) {
	switch role := n.role.(type) {
	case *Replica:
		return localOperator{role.Roster, role, n}, nil
	case *Instance:
		return forwardingOperator{role.discovery}, n.manager.Err()
	}
	return nil, cmp.Or(n.manager.Err(), errs.ErrNotReplica)
}

// CallByName sends a command about a lock to the fast tier or to the Raft group that serves the name.
func (n *Node) CallByName(ctx context.Context, name string, c wire.Command) error {
	if shard.IsFast(name) {
		return n.fastTier.CallAdmin(ctx, name, c)
	}
	return n.manager.GroupOf(name).Call(ctx, name, c)
}

// A localOperator is the Operator of a replica.
type localOperator struct {
	*members.Roster
	replica *Replica
	node    *Node
}

func (o localOperator) ForceRelease(ctx context.Context, name string, token fencing.Token, audit locktype.Audit) error {
	return o.node.CallByName(ctx, name, wire.Command{Op: wire.Revoke, Name: name, Extras: &wire.Extras{Token: token, By: audit.By, Reason: audit.Reason}})
}

func (o localOperator) ForceClose(ctx context.Context, id sessions.ID, audit locktype.Audit) error {
	c := wire.Command{Op: wire.Evict, Extras: &wire.Extras{Target: id, By: audit.By, Reason: audit.Reason}}
	err := o.node.manager.Evict(ctx, c)
	if errors.Is(err, errs.ErrNotHeld) {
		// No Raft group knows the session. Try the fast tier (the unreplicated "fast/" names), which has its own sessions.
		if fastErr := o.node.fastTier.Evict(ctx, c); !errors.Is(fastErr, errs.ErrNotHeld) {
			return fastErr
		}
	}
	return err
}

func (o localOperator) RaiseTokens(ctx context.Context, audit locktype.Audit) (fencing.Token, error) {
	return o.replica.local.RaiseTokens(ctx, audit, o.node.ClockLead)
}

func (o localOperator) Backup(ctx context.Context, w io.Writer) error {
	return backup.Write(ctx, o.replica.local, o.replica.dir, w)
}
