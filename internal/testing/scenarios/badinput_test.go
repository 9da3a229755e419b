package scenarios

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/sessions"
)

// manyNames returns so many different names.
func manyNames(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint("name ", i))
	}
	return names
}

// What can be seen to be wrong without asking anyone is refused without asking
// anyone, each with its own error, whichever replica is asked.
func TestBadInputProposesNothing(t *testing.T) {
	acquire := func(opts ...quorumlock.AcquireOption) func(*quorumlock.Node, context.Context) error {
		return func(n *quorumlock.Node, ctx context.Context) error {
			_, err := n.Acquire(ctx, "job", opts...)
			_, tried := n.TryAcquire(ctx, "job", opts...)
			if fmt.Sprint(err) != fmt.Sprint(tried) {
				return fmt.Errorf("acquire says %w, and try says %w", err, tried)
			}
			return err
		}
	}
	all := func(names ...string) func(*quorumlock.Node, context.Context) error {
		return func(n *quorumlock.Node, ctx context.Context) error {
			_, err := n.AcquireAll(ctx, names)
			_, tried := n.TryAcquireAll(ctx, names)
			if fmt.Sprint(err) != fmt.Sprint(tried) {
				return fmt.Errorf("acquire says %w, and try says %w", err, tried)
			}
			return err
		}
	}
	force := func(name, by, reason string) func(*quorumlock.Node, context.Context) error {
		return func(n *quorumlock.Node, ctx context.Context) error {
			err := n.Admin().ForceRelease(ctx, name, 1, quorumlock.Audit{By: by, Reason: reason})
			yield := n.Admin().RequestYield(ctx, name, quorumlock.Audit{By: by, Reason: reason})
			if fmt.Sprint(err) != fmt.Sprint(yield) {
				return fmt.Errorf("release says %w, and yield says %w", err, yield)
			}
			return err
		}
	}
	long := strings.Repeat("x", quorumlock.MaxNameLen+1)
	cases := []struct {
		name string
		call func(*quorumlock.Node, context.Context) error
		want error
		text string
	}{
		{"no permits", acquire(quorumlock.Limit(3), quorumlock.Permits(0)), simtest.Invalid("Permits"), "0 permits of 3"},
		{"negative permits", acquire(quorumlock.Limit(3), quorumlock.Permits(-1)), simtest.Invalid("Permits"), "-1 permits of 3"},
		{"permits above the limit", acquire(quorumlock.Limit(3), quorumlock.Permits(4)), simtest.Invalid("Permits"), "4 permits of 3"},
		{"no limit", acquire(quorumlock.Limit(0)), simtest.Invalid("Limit"), "0"},
		{"permits without a limit", acquire(quorumlock.Permits(2)), simtest.Invalid("Limit"), "0: must be 1 to 65536; Permits needs a Limit"},
		{"negative limit", acquire(quorumlock.Limit(-5)), simtest.Invalid("Limit"), "-5"},
		{"limit above MaxPermits", acquire(quorumlock.Limit(quorumlock.MaxPermits + 1)), simtest.Invalid("Limit"), "65537: must be 1 to 65536"},
		{"shared and counted", acquire(quorumlock.Shared(), quorumlock.Limit(3)), quorumlock.ErrMode, "cannot be combined"},
		{"counted and shared", acquire(quorumlock.Limit(3), quorumlock.Shared()), quorumlock.ErrMode, "cannot be combined"},
		{"negative MaxHold", acquire(quorumlock.MaxHold(-time.Second)), simtest.Invalid("MaxHold"), "-1s: must be 0 to"},
		{"negative MinHold", acquire(quorumlock.MinHold(-1)), simtest.Invalid("MinHold"), "-1ns: must be 0 to"},
		{"negative LockDelay", acquire(quorumlock.LockDelay(-time.Hour)), simtest.Invalid("LockDelay"), "-1h0m0s: must be 0 to"},
		{"short MaxHold", acquire(quorumlock.MaxHold(999 * time.Millisecond)), simtest.Invalid("MaxHold"), "must be at least the election timeout, 1s"},
		{"short MinHold", acquire(quorumlock.MinHold(1)), simtest.Invalid("MinHold"), "must be at least the election timeout, 1s"},
		{"short LockDelay", acquire(quorumlock.LockDelay(time.Millisecond)), simtest.Invalid("LockDelay"), "must be at least the election timeout, 1s"},
		{"long MaxHold", acquire(quorumlock.MaxHold(367 * 24 * time.Hour)), simtest.Invalid("MaxHold"), "must be 0 to 8784h0m0s"},
		{"long MinHold", acquire(quorumlock.MinHold(367 * 24 * time.Hour)), simtest.Invalid("MinHold"), "must be 0 to 8784h0m0s"},
		{"long LockDelay", acquire(quorumlock.LockDelay(1 << 62)), simtest.Invalid("LockDelay"), "must be 0 to 8784h0m0s"},
		{"MinHold against MaxHold", acquire(quorumlock.MaxHold(8*time.Second), quorumlock.MinHold(7*time.Second+1)), simtest.Invalid("MinHold"), "7.000000001s: must be at most seven eighths of MaxHold, 8s"},
		{"no name", all(), simtest.Invalid("names"), "no name given"},
		{"a name twice", all("a", "b", "a"), simtest.Invalid("names"), `"a" twice`},
		{"too many names", all(manyNames(quorumlock.MaxNames + 1)...), simtest.Invalid("names"), "65 names: must be 1 to 64"},
		{"an empty name", all("a", ""), simtest.Invalid("name"), `"": must be 1 to 512 bytes of UTF-8`},
		{"the name of a slot", all("fast tier/3"), simtest.Invalid("name"), `"fast tier/3": must not begin with "fast tier/"`},
		{"the name of a slot among others", all("a", "fast tier/3"), simtest.Invalid("name"), `"fast tier/3": must not begin with "fast tier/"`},
		{"a long name", all("a", long), simtest.Invalid("name"), "of 513 bytes: must be 1 to 512 bytes"},
		{`"\xff": must be`, all("\xff", "a"), simtest.Invalid("name"), `"\xff": must be`},
		{"a bad name alone", all("\xff"), simtest.Invalid("name"), `"\xff": must be`},
		{"forced by nobody", force("job", "", "why"), simtest.Invalid("Audit.By"), "Audit.By"},
		{"forced for nothing", force("job", "ops", ""), simtest.Invalid("Audit.Reason"), "Audit.Reason"},
		{"forced by a long name", force("job", strings.Repeat("x", quorumlock.MaxReasonLen+1), "why"), simtest.Invalid("Audit.By"), "1 to 256 bytes"},
		{"forced with a zero", force("job", "ops", "a\x00b"), simtest.Invalid("Audit.Reason"), "none of them zero"},
		{"forced, not UTF-8", force("job", "ops", "\xff"), simtest.Invalid("Audit.Reason"), "UTF-8"},
		{"forced without a name", force("", "ops", "why"), simtest.Invalid("name"), `"": must be 1 to 512 bytes of UTF-8`},
		{"closed by nobody", func(n *quorumlock.Node, ctx context.Context) error {
			return n.Admin().ForceClose(ctx, sessions.ID{Replica: 1, Epoch: 1, Seq: 1}, quorumlock.Audit{Reason: "why"})
		}, simtest.Invalid("Audit.By"), "Audit.By"},
		{"a run planned for no time", func(n *quorumlock.Node, ctx context.Context) error {
			won, err := n.ClaimTime(ctx, "job", time.Time{})
			require.False(t, won)
			return err
		}, simtest.Invalid("planned"), "the zero time"},
		{"resized to nothing", func(n *quorumlock.Node, ctx context.Context) error { return n.Admin().Resize(ctx, "job", 0) }, simtest.Invalid("Limit"), "0"},
		{"resized too far", func(n *quorumlock.Node, ctx context.Context) error {
			return n.Admin().Resize(ctx, "job", quorumlock.MaxPermits+1)
		}, simtest.Invalid("Limit"), "65537"},
		{"resized without a name", func(n *quorumlock.Node, ctx context.Context) error { return n.Admin().Resize(ctx, "", 1) }, simtest.Invalid("name"), `"": must be 1 to 512 bytes of UTF-8`},
	}
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		synctest.Wait()
		before := s.Length()
		for _, c := range cases {
			var texts []string
			for _, id := range []uint64{1, 2, 5} {
				err := c.call(nodes[id], simtest.Soon(t))
				require.ErrorIs(t, err, c.want, c.name)
				require.ErrorContains(t, err, c.text, c.name)
				texts = append(texts, err.Error())
			}
			require.Equal(t, []string{texts[0], texts[0], texts[0]}, texts, c.name)
		}
		synctest.Wait()
		require.Equal(t, before, s.Length())
	})
}

// What depends on who holds what is judged by the cluster, and the answer is the
// same on every replica.
func TestBadInputIsTheSameOnEveryReplica(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		pool, err := nodes[1].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(3), quorumlock.Permits(2))
		require.NoError(t, err)
		doc, err := nodes[1].Acquire(simtest.Soon(t), "doc", quorumlock.Shared())
		require.NoError(t, err)
		_, err = nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		var gone []*quorumlock.Hold
		for range 2 {
			h, err := nodes[1].Acquire(simtest.Soon(t), "gone")
			require.NoError(t, err)
			require.NoError(t, h.Release(simtest.Soon(t)))
			gone = append(gone, h)
		}
		acquire := func(name string, opts ...quorumlock.AcquireOption) func(*quorumlock.Node) error {
			return func(n *quorumlock.Node) error {
				_, err := n.Acquire(simtest.Soon(t), name, opts...)
				_, tried := n.TryAcquire(simtest.Soon(t), name, opts...)
				require.Equal(t, err.Error(), tried.Error())
				return err
			}
		}
		for _, c := range []struct {
			call func(*quorumlock.Node) error
			want error
			text string
		}{
			{acquire("pool", quorumlock.Limit(4)), quorumlock.ErrMode, `"pool" is in use as counted with a limit of 3, and was requested as counted with a limit of 4`},
			{acquire("pool"), quorumlock.ErrMode, `"pool" is in use as counted with a limit of 3, and was requested as exclusive`},
			{acquire("pool", quorumlock.Shared()), quorumlock.ErrMode, `counted with a limit of 3, and was requested as shared`},
			{acquire("doc", quorumlock.Limit(4)), quorumlock.ErrMode, `"doc" is in use as shared, and was requested as counted with a limit of 4`},
			{acquire("job", quorumlock.Limit(4)), quorumlock.ErrMode, `"job" is in use as exclusive, and was requested as counted with a limit of 4`},
			{func(n *quorumlock.Node) error {
				_, err := n.AcquireAll(simtest.Soon(t), []string{"free", "pool"})
				return err
			}, quorumlock.ErrMode, `"pool" is in use as counted`},
			{func(n *quorumlock.Node) error {
				return n.Admin().ForceRelease(simtest.Soon(t), "gone", gone[0].Token(), quorumlock.Audit{By: "ops", Reason: "x"})
			}, quorumlock.ErrNotHeld, `revoke "gone"`},
			{func(n *quorumlock.Node) error {
				return n.Admin().ForceRelease(simtest.Soon(t), "pool", pool.Token()+100, quorumlock.Audit{By: "ops", Reason: "x"})
			}, quorumlock.ErrNotHeld, `revoke "pool"`},
			{func(n *quorumlock.Node) error {
				return n.Admin().ForceRelease(simtest.Soon(t), "doc", 0, quorumlock.Audit{By: "ops", Reason: "x"})
			}, quorumlock.ErrNotHeld, `revoke "doc"`},
			{func(n *quorumlock.Node) error {
				return n.Admin().ForceRelease(simtest.Soon(t), "free", doc.Token(), quorumlock.Audit{By: "ops", Reason: "x"})
			}, quorumlock.ErrNotHeld, `revoke "free"`},
			{func(n *quorumlock.Node) error {
				return n.Admin().ForceClose(simtest.Soon(t), sessions.ID{Replica: 9, Epoch: 1, Seq: 1}, quorumlock.Audit{By: "ops", Reason: "x"})
			}, quorumlock.ErrNotHeld, `session 9`},
			{func(n *quorumlock.Node) error {
				return n.Admin().ForceClose(simtest.Soon(t), sessions.ID{}, quorumlock.Audit{By: "ops", Reason: "x"})
			}, quorumlock.ErrNotHeld, `session`},
			{func(n *quorumlock.Node) error {
				return n.Admin().RequestYield(simtest.Soon(t), "free", quorumlock.Audit{By: "ops", Reason: "x"})
			}, quorumlock.ErrNotHeld, `request yield "free"`},
			{func(n *quorumlock.Node) error { return n.Admin().Resize(simtest.Soon(t), "free", 3) }, quorumlock.ErrNotHeld, `resize "free"`},
			{func(n *quorumlock.Node) error { return n.Admin().Resize(simtest.Soon(t), "doc", 3) }, quorumlock.ErrMode, `resize "doc"`},
			{func(n *quorumlock.Node) error { return n.Admin().Resize(simtest.Soon(t), "job", 3) }, quorumlock.ErrMode, `resize "job"`},
		} {
			var texts []string
			for _, id := range []uint64{1, 2, 5} {
				err := c.call(nodes[id])
				require.ErrorIs(t, err, c.want)
				require.ErrorContains(t, err, c.text)
				texts = append(texts, err.Error())
			}
			require.Equal(t, []string{texts[0], texts[0], texts[0]}, texts)
		}
		require.NoError(t, doc.Err())
		require.NoError(t, pool.Err())
	})
}

// A ModeError names what is in use and what was asked for, also when it was a
// waiter who brought the mode.
func TestModeErrorNamesBoth(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "job", quorumlock.LockDelay(20*time.Second))
		require.NoError(t, err)
		require.NoError(t, nodes[2].Admin().ForceRelease(simtest.Soon(t), "job", h.Token(), quorumlock.Audit{By: "ops", Reason: "test"}))
		waiting := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[1].Acquire(simtest.Soon(t), "job", quorumlock.Limit(3)) })
		_, err = nodes[2].Acquire(simtest.Soon(t), "job", quorumlock.Limit(2))
		var mode *quorumlock.ModeError
		require.ErrorAs(t, err, &mode)
		require.Equal(t, quorumlock.ModeError{Name: "job", Mode: quorumlock.ModeCounted, Limit: 3, AskedMode: quorumlock.ModeCounted, AskedLimit: 2}, *mode)
		require.NoError(t, (<-waiting).Err, "nobody is of a mode while the delay runs")
	})
}

// Every call says at once what is wrong with its ctx, and after Close that the node
// is closed.
func TestEveryCallLooksAtItsContext(t *testing.T) {
	calls := map[string]func(*quorumlock.Node, *quorumlock.Hold, context.Context) error{
		"AcquireAll": func(n *quorumlock.Node, _ *quorumlock.Hold, ctx context.Context) error {
			_, err := n.AcquireAll(ctx, []string{"a", "b"})
			return err
		},
		"TryAcquireAll": func(n *quorumlock.Node, _ *quorumlock.Hold, ctx context.Context) error {
			_, err := n.TryAcquireAll(ctx, []string{"a", "b"})
			return err
		},
		"session's": func(n *quorumlock.Node, h *quorumlock.Hold, ctx context.Context) error {
			_, err := h.Session().AcquireAll(ctx, []string{"a", "b"})
			return err
		},
		"session's try": func(n *quorumlock.Node, h *quorumlock.Hold, ctx context.Context) error {
			_, err := h.Session().TryAcquireAll(ctx, []string{"a", "b"})
			return err
		},
		"Shared": func(n *quorumlock.Node, _ *quorumlock.Hold, ctx context.Context) error {
			_, err := n.Acquire(ctx, "a", quorumlock.Shared())
			return err
		},
		"Permits": func(n *quorumlock.Node, _ *quorumlock.Hold, ctx context.Context) error {
			_, err := n.TryAcquire(ctx, "a", quorumlock.Limit(2))
			return err
		},
		"ForceRelease": func(n *quorumlock.Node, _ *quorumlock.Hold, ctx context.Context) error {
			return n.Admin().ForceRelease(ctx, "a", 1, quorumlock.Audit{By: "ops", Reason: "test"})
		},
		"ForceClose": func(n *quorumlock.Node, h *quorumlock.Hold, ctx context.Context) error {
			return n.Admin().ForceClose(ctx, h.Session().ID(), quorumlock.Audit{By: "ops", Reason: "test"})
		},
		"RequestYield": func(n *quorumlock.Node, _ *quorumlock.Hold, ctx context.Context) error {
			return n.Admin().RequestYield(ctx, "a", quorumlock.Audit{By: "ops", Reason: "test"})
		},
		"Resize": func(n *quorumlock.Node, _ *quorumlock.Hold, ctx context.Context) error {
			return n.Admin().Resize(ctx, "a", 2)
		},
		"Downgrade": func(_ *quorumlock.Node, h *quorumlock.Hold, ctx context.Context) error { return h.Downgrade(ctx) },
		"Sessions": func(n *quorumlock.Node, _ *quorumlock.Hold, ctx context.Context) error {
			_, err := n.Sessions(ctx)
			return err
		},
		"Watch of the fast tier": func(n *quorumlock.Node, _ *quorumlock.Hold, ctx context.Context) error {
			for _, err := range n.Watch(ctx, quorumlock.FastPrefix) {
				return err
			}
			return nil
		},
		"Watch": func(n *quorumlock.Node, _ *quorumlock.Hold, ctx context.Context) error {
			for e, err := range n.Watch(ctx, "") {
				if err != nil {
					return err
				}
				_ = e
			}
			return nil
		},
	}
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "held")
		require.NoError(t, err)
		over, cancel := context.WithCancel(t.Context())
		cancel()
		var none context.Context // nil on purpose
		synctest.Wait()
		before := s.Length()
		for name, call := range calls {
			require.ErrorIs(t, call(nodes[1], h, none), simtest.Invalid("ctx"), name)
			require.ErrorIs(t, call(nodes[1], h, over), context.Canceled, name)
		}
		synctest.Wait()
		require.Equal(t, before, s.Length())
		require.NoError(t, h.Err())

		require.NoError(t, nodes[1].Close())
		for name, call := range calls {
			err := call(nodes[1], h, t.Context())
			require.ErrorIs(t, err, quorumlock.ErrClosed, name)
			require.NotErrorIs(t, err, context.Canceled, name)
		}
	})
}
