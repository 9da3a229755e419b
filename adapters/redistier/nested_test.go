package redistier

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/boottime"
)

// outlive ends the trust in the hold of a name, as a suspension does: no timer has noticed it.
func outlive(l *Locker, name string) {
	s := l.shardOf(name)
	s.mu.Lock()
	defer s.mu.Unlock()
	for h := range s.holds {
		if h.name == name {
			h.leaseExpiry.Store(int64(boottime.Now()))
		}
	}
}

func TestNestedDoSeesTheOuterLoss(t *testing.T) {
	l := start(t).locker(t, slow)
	err := l.Do(soon(t), "outer", func(ctx context.Context, _ fencing.Token) error {
		ctx, cancel := context.WithTimeout(ctx, time.Hour)
		defer cancel()
		return l.Do(ctx, "inner", func(ctx context.Context, _ fencing.Token) error {
			require.NoError(t, ctx.Err())
			outlive(l, "outer")
			return ctx.Err()
		})
	})
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, err, quorumlock.ErrLost)
	require.True(t, quorumlock.Retryable(err))
}
