package node

import (
	"context"
	"errors"
	"iter"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/locktype"
)

// ErrContactLost ends a sequence of WatchLock.
var ErrContactLost = errors.New("quorumlock: lost contact with a quorum")

// WatchLock is like quorumlock.Node.Watch for a single lock.
//
// Unless ctx allows stale reads, the sequence ends with ErrContactLost once the node has lost contact with a quorum.
// session.Manager.AwaitContact tells when to watch again.
func (n *Node) WatchLock(ctx context.Context, name string) iter.Seq2[locktype.Event, error] {
	return func(yield func(locktype.Event, error) bool) {
		if err := check.Context(ctx); err != nil {
			yield(locktype.Event{}, err)
			return
		}
		watchCtx, cancel := context.WithCancelCause(protocol.PreferOneLock(ctx))
		defer cancel(nil)
		if !protocol.StaleAllowed(ctx) {
			stop := n.manager.OnContactLost(func() { cancel(ErrContactLost) })
			defer stop()
		}
		n.reader.Watch(watchCtx, name, func(e locktype.Event, err error) bool {
			if context.Cause(watchCtx) == ErrContactLost {
				yield(locktype.Event{}, ErrContactLost)
				return false
			}
			return yield(e, err)
		})
	}
}
