package node

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/queue"
)

// A Tracer is quorumlock.Tracer with the types of this package.
type Tracer interface {
	AcquireStart(ctx context.Context, names []string, mode queue.Mode, try bool) context.Context
	AcquireEnd(ctx context.Context, h *session.Hold, queued bool, err error)
}

// Route sends an acquire to the strict (Raft-replicated) or the fast (in-memory) tier, depending on its name, and
// reports it to the tracer, if any.
func (n *Node) Route(ctx context.Context, s *session.Session, r session.AcquireArgs, wait bool) (*session.Hold, error) {
	if n.tracer == nil {
		h, _, err := n.acquire(ctx, s, r, wait)
		return h, err
	}
	names := r.Names
	if names == nil {
		names = []string{r.Name}
	}
	if traced := n.tracer.AcquireStart(ctx, names, r.Options.Mode, !wait); traced != nil {
		ctx = traced
	}
	h, queued, err := n.acquire(ctx, s, r, wait)
	n.tracer.AcquireEnd(ctx, h, queued, err)
	return h, err
}

// acquire keeps a call from waiting in vain: for its own caller or, if it is not meant to wait, for a quorum.
func (n *Node) acquire(ctx context.Context, s *session.Session, r session.AcquireArgs, wait bool) (h *session.Hold, queued bool, err error) {
	if !wait {
		try := n.manager.NewTryContext(ctx)
		h, queued, err = n.acquireInTier(try, s, r, wait)
		return h, queued, try.Finish(&r, err)
	}
	if err := n.manager.CheckSelfWait(ctx, &r); err != nil {
		return nil, false, err
	}
	return n.acquireInTier(ctx, s, r, wait)
}

func (n *Node) acquireInTier(ctx context.Context, s *session.Session, r session.AcquireArgs, wait bool) (h *session.Hold, queued bool, err error) {
	// With Linger, this process caches a released lock for reuse. The request may then be served from that cache, so
	// admission control is skipped here.
	if r.Options.Linger == 0 {
		err := n.admit(ctx, s, &r)
		defer r.Ticket.Release()
		if err != nil {
			return nil, false, err
		}
	}
	if r.IsFast() {
		return n.fastTier.Acquire(ctx, s, r, wait)
	}
	return n.manager.Acquire(ctx, s, r, wait)
}

// admit applies admission control: it waits until the strict tier, or the name's fast-tier slot (shard), can take
// the request. Each of them has its own admission queue (lane). A request skips the queue only if there is no overload
// and its session is already open there. Otherwise admit stores the request's place in the queue in r.Ticket, which the
// caller must release even after an error.
func (n *Node) admit(ctx context.Context, s *session.Session, r *session.AcquireArgs) error {
	if !r.IsFast() {
		return n.manager.Load.Admit(ctx, r, session.StrictLane, func() bool { return n.manager.HasSession(s) })
	}
	slot := shard.SlotOf(r.Name)
	return n.manager.Load.Admit(ctx, r, slot, func() bool { return n.fastTier.HasSession(slot, s) })
}
