package node

import (
	"context"
	"iter"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/locktype"
)

// Describe implements quorumlock.Node.Describe.
func (n *Node) Describe(ctx context.Context, name string) (locktype.LockInfo, error) {
	return n.reader.Describe(ctx, name)
}

// List implements quorumlock.Node.List.
func (n *Node) List(ctx context.Context, prefix string) iter.Seq2[locktype.LockInfo, error] {
	return n.ListAfter(ctx, prefix, "")
}

// ListAfter implements quorumlock.Node.ListAfter.
func (n *Node) ListAfter(ctx context.Context, prefix, after string) iter.Seq2[locktype.LockInfo, error] {
	return n.reader.ListAfter(ctx, prefix, after)
}

// Watch implements quorumlock.Node.Watch.
func (n *Node) Watch(ctx context.Context, prefix string) iter.Seq2[locktype.Event, error] {
	return func(yield func(locktype.Event, error) bool) {
		if err := check.Context(ctx); err != nil {
			yield(locktype.Event{}, err)
			return
		}
		n.reader.Watch(ctx, prefix, yield)
	}
}

// Sessions implements quorumlock.Node.Sessions.
func (n *Node) Sessions(ctx context.Context) ([]locktype.SessionInfo, error) {
	return n.reader.Sessions(ctx)
}

// Clients implements quorumlock.Node.Clients.
func (n *Node) Clients(ctx context.Context) ([]locktype.ClientInfo, error) {
	return n.role.clients(ctx)
}

// Jobs implements quorumlock.Node.Jobs.
func (n *Node) Jobs(ctx context.Context, prefix string) ([]locktype.JobInfo, error) {
	return n.reader.Jobs(ctx, prefix)
}

// Slots implements quorumlock.Node.Slots.
func (n *Node) Slots(ctx context.Context) ([]locktype.SlotInfo, error) { return n.tier.Slots(ctx) }
