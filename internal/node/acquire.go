package node

import (
	"context"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/holdctx"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/queue"
)

// Acquire implements quorumlock.Node.Acquire.
func (n *Node) Acquire(ctx context.Context, name string, opts ...session.AcquireOption) (*session.Hold, error) {
	return n.onOwnSession(ctx, []string{name}, true, opts)
}

// TryAcquire implements quorumlock.Node.TryAcquire.
func (n *Node) TryAcquire(ctx context.Context, name string, opts ...session.AcquireOption) (*session.Hold, error) {
	return n.onOwnSession(ctx, []string{name}, false, opts)
}

// Do implements quorumlock.Node.Do.
func (n *Node) Do(
	ctx context.Context, name string, fn func(ctx context.Context, token fencing.Token) error, opts ...session.AcquireOption,
) (err error) {
	if fn == nil {
		return check.Nil("fn")
	}
	h, err := n.Acquire(ctx, name, opts...)
	if err != nil {
		return err
	}
	held, cancel := h.Context(ctx)
	defer func() {
		lost := h.Err()
		cancel()
		_ = h.Release(ctx)
		if lost != nil {
			err = holdctx.JoinLoss(ctx, err, lost)
		}
	}()
	return fn(held, h.Token())
}

// AcquireAll implements quorumlock.Node.AcquireAll.
func (n *Node) AcquireAll(ctx context.Context, names []string, opts ...session.AcquireOption) (*session.Hold, error) {
	return n.onOwnSession(ctx, names, true, opts)
}

// TryAcquireAll implements quorumlock.Node.TryAcquireAll.
func (n *Node) TryAcquireAll(ctx context.Context, names []string, opts ...session.AcquireOption) (*session.Hold, error) {
	return n.onOwnSession(ctx, names, false, opts)
}

func (n *Node) onOwnSession(ctx context.Context, names []string, wait bool, opts []session.AcquireOption) (*session.Hold, error) {
	r, err := n.holder.CheckRequest(ctx, names, opts)
	if err != nil {
		return nil, err
	}
	return n.Route(ctx, nil, r, wait)
}

// A Tracer is quorumlock.Tracer with the types of this package.
type Tracer interface {
	AcquireStart(ctx context.Context, names []string, mode queue.Mode, try bool) context.Context
	AcquireEnd(ctx context.Context, h *session.Hold, queued bool, err error)
}

// Route implements session.Router. It tells the tracer, if there is one.
func (n *Node) Route(ctx context.Context, s *session.Session, r session.Request, wait bool) (*session.Hold, error) {
	if n.tracer == nil {
		h, _, err := n.acquire(ctx, s, r, wait)
		return h, err
	}
	names := r.Names
	if names == nil {
		names = []string{r.Name}
	}
	if own := n.tracer.AcquireStart(ctx, names, r.Options.Mode, !wait); own != nil {
		ctx = own
	}
	h, queued, err := n.acquire(ctx, s, r, wait)
	n.tracer.AcquireEnd(ctx, h, queued, err)
	return h, err
}

func (n *Node) acquire(ctx context.Context, s *session.Session, r session.Request, wait bool) (h *session.Hold, queued bool, err error) {
	if r.Options.Linger == 0 { // a lingering lock may be granted from memory
		err := n.admit(ctx, s, &r)
		defer r.Ticket.Release()
		if err != nil {
			return nil, false, err
		}
	}
	if r.IsFast() {
		return n.tier.Acquire(ctx, s, r, wait)
	}
	return n.holder.Acquire(ctx, s, r, wait)
}

func (n *Node) admit(ctx context.Context, s *session.Session, r *session.Request) error {
	if !r.IsFast() {
		return n.holder.Admit(ctx, r, session.StrictLane, n.holder.HasSession(s))
	}
	slot := shard.SlotOf(r.Name)
	return n.holder.Admit(ctx, r, slot, n.tier.HasSession(slot, s))
}
