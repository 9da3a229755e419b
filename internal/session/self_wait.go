package session

import (
	"context"
	"slices"

	"github.com/quorumlock/quorumlock/internal/holdctx"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/queue"
)

// CheckSelfWait returns an error if an acquire would wait for a hold that ctx ends with. ctx is canceled before the lock is
// free, so only a Downgrade or a Resize from elsewhere could let the call succeed. m must be the manager of the strict tier.
func (m *Manager) CheckSelfWait(ctx context.Context, r *AcquireArgs) error {
	permits := r.Options.Permits
	var counted []*Hold // a hold has a context for each call of Context
	for outer := range holdctx.Holds(ctx) {
		h, ok := outer.(*Hold)
		if !ok || !m.isOfNode(h.Session()) {
			continue
		}
		name, hasName := r.nameHeldBy(h)
		if !hasName || slices.Contains(counted, h) || h.Err() != nil || !holdctx.EndsWith(ctx, h) {
			continue
		}
		var mustWait bool
		switch held, asked := h.Mode(), r.Options.Mode; {
		case held == queue.Counted && asked == queue.Counted:
			counted, permits = append(counted, h), permits+len(h.Slots())
			mustWait = permits > r.Options.Limit
		case held == queue.Counted, asked == queue.Counted: // the cluster answers with ErrMode
		default:
			mustWait = held == queue.Exclusive || asked == queue.Exclusive
		}
		if mustWait {
			return check.Invalid("name", check.Quote(name), "is already held by the caller, which would wait for itself: locks are not reentrant")
		}
	}
	return nil
}

// nameHeldBy returns one of the requested names that h has too.
func (r *AcquireArgs) nameHeldBy(h *Hold) (name string, ok bool) {
	for _, name := range h.names() {
		if _, isListed := slices.BinarySearch(r.Names, name); isListed || name == r.Name {
			return name, true
		}
	}
	return "", false
}
