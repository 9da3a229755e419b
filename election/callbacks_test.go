package election_test

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// electionHooks are the functions of the program that election.Run calls.
var electionHooks = map[string]func(h *testenv.Hook) election.Option{
	"logger's Handle": func(h *testenv.Hook) election.Option {
		return election.Logger(slog.New(testenv.HookHandler{OnEnabled: testenv.NewHook(), OnHandle: h}))
	},
	"logger's Enabled": func(h *testenv.Hook) election.Option {
		return election.Logger(slog.New(testenv.HookHandler{OnEnabled: h, OnHandle: testenv.NewHook()}))
	},
	"Health": func(h *testenv.Hook) election.Option {
		return election.Health(func(context.Context) error { h.Call(); return nil }, time.Second)
	},
	"Yield": func(h *testenv.Hook) election.Option {
		return election.Yield(func(quorumlock.YieldRequest) bool { h.Call(); return false })
	},
	"OnIgnored": func(h *testenv.Hook) election.Option { return election.OnIgnored(func(*election.Term) { h.Call() }) },
}

// A function of the program that blocks, or calls the node and the term, hides nothing: the
// term ends, what ignores it is reported, and another replica leads.
func TestElectionHooksThatBlockOrCallBack(t *testing.T) {
	for name, option := range electionHooks {
		for _, blocks := range []bool{true, false} {
			t.Run(name+map[bool]string{true: " blocks", false: " calls back"}[blocks], func(t *testing.T) {
				playing(t, func(t *testing.T, x *simtest.Sim, s *stage) {
					h, gate, leave := testenv.NewHook(), make(chan struct{}), make(chan struct{})
					var ignored atomic.Int32
					var terms atomic.Pointer[election.Term] // the last
					opts := []election.Option{election.Grace(time.Second), option(h)}
					if name != "OnIgnored" {
						opts = append(opts, election.OnIgnored(func(*election.Term) { ignored.Add(1) }))
					}
					player := s.run(x, 1, func(_ context.Context, t *election.Term) error {
						terms.Store(t)
						<-leave // whatever becomes of the term
						return nil
					}, opts...)
					term := terms.Load() // the first
					require.NotNil(t, term)
					n := x.Node(1)
					h.Set(func() {
						if blocks {
							<-gate
							return
						}
						ctx, cancel := context.WithTimeout(context.Background(), time.Second)
						defer cancel()
						n.Status()
						_, _ = n.Describe(ctx, "lead")
						_ = term.Err()
						_ = term.Resign(ctx)
					})
					if name == "Yield" {
						require.NoError(t, x.Node(2).Admin().RequestYield(t.Context(), "lead", quorumlock.Audit{By: "test", Reason: "test"}))
					}
					simtest.Elapse(1500 * time.Millisecond)
					if name == "Health" && blocks {
						require.NoError(t, term.Err())
						simtest.Elapse(time.Second)
						require.ErrorIs(t, term.Err(), election.ErrUnhealthy, "no answer is none")
					}
					x.Cut(1)
					successor := s.run(x, 2, until)
					simtest.Elapse(quorumlock.DefaultSessionTTL + 5*time.Second)
					require.Error(t, term.Err())
					require.Equal(t, uint64(2), s.last().replica, "another leads")
					if name != "OnIgnored" {
						require.EqualValues(t, 1, ignored.Load(), "what ignores the end of its term is reported")
					}
					x.Heal()
					close(leave)
					simtest.Elapse(5 * time.Second)
					select {
					case <-h.Called:
					default:
						t.Error("was not called")
					}
					require.ErrorIs(t, successor.stop(t), context.Canceled)
					if name == "logger's Handle" || name == "logger's Enabled" {
						simtest.Elapse(5 * time.Second)
						require.Equal(t, uint64(1), s.last().replica, "it leads again, with the log stuck")
					}
					player.cancel()
					h.Set(nil)
					close(gate)
					require.ErrorIs(t, player.stop(t), context.Canceled)
				})
			})
		}
	}
}

// A parent of Term.Context that blocks does not delay the end of the term.
func TestTermContextOfABlockedParent(t *testing.T) {
	playing(t, func(t *testing.T, x *simtest.Sim, _ *stage) {
		term, err := election.Campaign(t.Context(), x.Node(1), "lead")
		require.NoError(t, err)
		gate := make(chan struct{})
		defer close(gate)
		parent := testenv.HookContext{Context: t.Context(), Hook: testenv.NewHook(), Armed: new(atomic.Bool)}
		parent.Set(func() { <-gate })
		ctx, _ := term.Context(parent)
		other, _ := term.Context(t.Context())
		parent.Armed.Store(true)
		resigned := make(chan error, 1)
		go func() { resigned <- term.Resign(t.Context()) }()
		simtest.Elapse(time.Second)
		for _, c := range []context.Context{ctx, other} {
			require.Error(t, c.Err())
			require.ErrorIs(t, context.Cause(c), election.ErrResigned)
		}
		select {
		case err := <-resigned:
			require.NoError(t, err)
		default:
			t.Fatal("Resign waits for the parent of a context")
		}
		synctest.Wait()
	})
}

// Without a context or a function nothing is asked for.
func TestElectionNilArguments(t *testing.T) {
	playing(t, func(t *testing.T, x *simtest.Sim, _ *stage) {
		var none context.Context // nil on purpose
		require.ErrorIs(t, election.Run(none, x.Node(1), "lead", until), &quorumlock.InvalidError{What: "ctx"})
		require.ErrorIs(t, election.Run(t.Context(), x.Node(1), "lead", nil), &quorumlock.InvalidError{What: "fn"})
		_, err := election.Campaign(none, x.Node(1), "lead")
		require.ErrorIs(t, err, &quorumlock.InvalidError{What: "ctx"})
		term, err := election.Campaign(t.Context(), x.Node(1), "lead", nil, election.Logger(nil))
		require.NoError(t, err)
		ctx, cancel := term.Context(none)
		defer cancel()
		require.Error(t, ctx.Err())
		require.ErrorIs(t, context.Cause(ctx), &quorumlock.InvalidError{What: "ctx"})
		require.ErrorIs(t, term.Resign(none), &quorumlock.InvalidError{What: "ctx"})
		require.NoError(t, term.Err())
		require.NoError(t, term.Resign(t.Context()))
	})
}
