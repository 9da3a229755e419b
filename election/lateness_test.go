package election_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

func TestLateHealthCheckIsAFailure(t *testing.T) {
	for name, late := range map[string]func(context.Context){
		"it ignores its ctx":      func(context.Context) { simtest.Elapse(3 * time.Second) },
		"it returns with its ctx": func(ctx context.Context) { <-ctx.Done() },
	} {
		t.Run(name, func(t *testing.T) {
			playing(t, func(t *testing.T, x *simtest.Sim, s *stage) {
				var punctual atomic.Bool
				p := s.run(x, 1, until, election.Health(func(ctx context.Context) error {
					if !punctual.Load() {
						late(ctx)
					}
					return nil
				}, time.Second))
				simtest.Elapse(10 * time.Second)
				synctest.Wait()
				require.Zero(t, s.begun)
				punctual.Store(true)
				simtest.Elapse(5 * time.Second)
				require.EqualValues(t, 1, leader(t, x, 2))
				punctual.Store(false)
				simtest.Elapse(2500 * time.Millisecond)
				require.ErrorIs(t, s.nth(0).term.Err(), election.ErrUnhealthy)
				require.ErrorIs(t, p.stop(t), context.Canceled)
			})
		})
	}
}

// A term under the context of a hold ends with that hold, and says so before any timer has run.
func TestTermSeesTheLossOfAnOuterHold(t *testing.T) {
	for name, watch := range map[string]func(ctx context.Context, term *election.Term) (errOf func() error){
		"the function's ctx": func(ctx context.Context, _ *election.Term) func() error {
			return func() error { return context.Cause(ctx) }
		},
		"Err": func(_ context.Context, term *election.Term) func() error { return term.Err },
		"Context": func(_ context.Context, term *election.Term) func() error {
			ctx, _ := term.Context(context.Background())
			return func() error { return context.Cause(ctx) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			playing(t, func(t *testing.T, x *simtest.Sim, _ *stage) {
				outer, cancel := simtest.Acquired(t, x.Node(1), "outer").Context(t.Context())
				defer cancel()
				var before, after error
				require.NoError(t, election.Run(outer, x.Node(2), "lead", func(ctx context.Context, term *election.Term) error {
					errOf := watch(ctx, term)
					synctest.Wait()
					before = errOf()
					x.Sleep(1, time.Minute)
					after = errOf()
					return election.ErrStop
				}))
				require.NoError(t, before)
				require.ErrorIs(t, after, quorumlock.ErrLost)
			})
		})
	}
}
