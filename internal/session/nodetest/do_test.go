package session_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// withSuspension gives a test two nodes. lose suspends the first beyond its trust, and no timer notices that.
func withSuspension(t *testing.T, name string, test func(t *testing.T, first, second *quorumlock.Node, lose func())) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := simtest.New(t, 1, false)
			defer s.Close()
			test(t, s.Node(1), s.Node(2), func() {
				synctest.Wait()
				s.Sleep(1, time.Minute)
			})
		})
	})
}

// do is Do on a lock for a function that needs no token.
func do(ctx context.Context, n *quorumlock.Node, name string, fn func(ctx context.Context) error) error {
	return n.Do(ctx, name, func(ctx context.Context, _ fencing.Token) error { return fn(ctx) })
}

func TestDoIsRetryableAfterALoss(t *testing.T) {
	withSuspension(t, "the function returns the error of its ctx", func(t *testing.T, n, _ *quorumlock.Node, lose func()) {
		err := do(simtest.Soon(t), n, "a", func(ctx context.Context) error { lose(); return ctx.Err() })
		require.ErrorIs(t, err, quorumlock.ErrLost)
		require.ErrorIs(t, err, context.Canceled, "the function's error is kept")
		require.True(t, quorumlock.Retryable(err))
		require.False(t, quorumlock.Retryable(errors.Join(err, quorumlock.ErrClosed)))
	})
	withSuspension(t, "not if the caller has canceled too", func(t *testing.T, n, _ *quorumlock.Node, lose func()) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		err := do(ctx, n, "a", func(ctx context.Context) error { lose(); cancel(); return ctx.Err() })
		require.ErrorIs(t, err, quorumlock.ErrLost)
		require.False(t, quorumlock.Retryable(err))
	})
	withSuspension(t, "not if the node was closed", func(t *testing.T, n, _ *quorumlock.Node, _ func()) {
		err := do(simtest.Soon(t), n, "a", func(ctx context.Context) error {
			require.NoError(t, n.Close())
			return ctx.Err()
		})
		require.ErrorIs(t, err, quorumlock.ErrLost)
		require.False(t, quorumlock.Retryable(err))
	})
	withSuspension(t, "an inner loss can be retried at both levels", func(t *testing.T, inner, outer *quorumlock.Node, lose func()) {
		err := do(simtest.Soon(t), outer, "outer", func(ctx context.Context) error {
			return do(ctx, inner, "inner", func(ctx context.Context) error { lose(); return ctx.Err() })
		})
		require.ErrorIs(t, err, context.Canceled)
		require.True(t, quorumlock.Retryable(err))
	})
	withSuspension(t, "an outer loss only at the outer level", func(t *testing.T, n, _ *quorumlock.Node, lose func()) {
		err := do(simtest.Soon(t), n, "outer", func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, time.Hour)
			defer cancel()
			err := do(ctx, n, "inner", func(ctx context.Context) error { lose(); return ctx.Err() })
			require.ErrorIs(t, err, quorumlock.ErrLost)
			require.False(t, quorumlock.Retryable(err))
			return err
		})
		require.True(t, quorumlock.Retryable(err))
	})
}

func TestNestedDoSeesTheOuterLoss(t *testing.T) {
	type key struct{}
	for name, derive := range map[string]func(*testing.T, context.Context) context.Context{
		"directly":  func(_ *testing.T, ctx context.Context) context.Context { return ctx },
		"WithValue": func(_ *testing.T, ctx context.Context) context.Context { return context.WithValue(ctx, key{}, 1) },
		"WithTimeout": func(t *testing.T, ctx context.Context) context.Context {
			ctx, cancel := context.WithTimeout(ctx, time.Hour)
			t.Cleanup(cancel)
			return ctx
		},
	} {
		withSuspension(t, name, func(t *testing.T, outer, inner *quorumlock.Node, lose func()) {
			err := do(simtest.Soon(t), outer, "outer", func(ctx context.Context) error {
				return do(derive(t, ctx), inner, "middle", func(ctx context.Context) error {
					return do(derive(t, ctx), inner, "inner", func(ctx context.Context) error {
						require.NoError(t, ctx.Err())
						lose()
						require.ErrorIs(t, ctx.Err(), context.Canceled)
						var lost *quorumlock.LostError
						require.ErrorAs(t, context.Cause(ctx), &lost)
						require.Equal(t, "outer", lost.Name)
						return nil
					})
				})
			})
			require.ErrorIs(t, err, quorumlock.ErrLost)
		})
	}
	withSuspension(t, "not through WithoutCancel", func(t *testing.T, outer, inner *quorumlock.Node, lose func()) {
		err := do(simtest.Soon(t), outer, "outer", func(ctx context.Context) error {
			return do(context.WithoutCancel(ctx), inner, "inner", func(ctx context.Context) error {
				lose()
				require.NoError(t, ctx.Err())
				return nil
			})
		})
		require.ErrorIs(t, err, quorumlock.ErrLost)
	})
}
