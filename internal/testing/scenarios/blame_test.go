package scenarios

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A call whose ctx ended blames the cluster only where the cluster is to blame: not when it
// was taken back, or not given the time, while a majority is there.
func TestOnlyASilentClusterIsBlamed(t *testing.T) {
	for _, c := range []struct {
		name   string
		harm   func(s *simtest.Sim)
		after  time.Duration // how long the call is given
		blamed bool
	}{
		{"healthy, taken back at once", func(*simtest.Sim) {}, time.Nanosecond, false},
		{"healthy, and slow", func(s *simtest.Sim) { s.AlterAll(func(s *simlog.Sim) { s.Faults.Delay = time.Minute }) }, 100 * time.Millisecond, false},
		{"cut off", func(s *simtest.Sim) { s.Cut(1) }, time.Nanosecond, true},
		{"no majority", func(s *simtest.Sim) { s.Cut(3, 4, 5) }, time.Nanosecond, true},
		{"a leader that has just frozen", func(s *simtest.Sim) { s.AlterAll(func(s *simlog.Sim) { s.Faults.Drop = 1 }) }, 300 * time.Millisecond, false},
		{"a leader that stays frozen", func(s *simtest.Sim) { s.AlterAll(func(s *simlog.Sim) { s.Faults.Drop = 1 }) }, 2 * time.Second, true},
		{"heard by nobody", func(s *simtest.Sim) { s.Mute(1, true) }, 2 * time.Second, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
				n := nodes[1]
				// The sessions must outlast the slow case, in which each entry of the log can take a minute.
				own, err := n.OpenSession(simtest.Soon(t), quorumlock.TTL(time.Hour))
				require.NoError(t, err)
				held, err := own.Acquire(simtest.Soon(t), "held")
				require.NoError(t, err)
				ending, err := n.OpenSession(simtest.Soon(t), quorumlock.TTL(time.Hour))
				require.NoError(t, err)
				released, err := own.Acquire(simtest.Soon(t), "released")
				require.NoError(t, err)
				_, err = nodes[2].Acquire(simtest.Soon(t), "other")
				require.NoError(t, err)
				for name, call := range map[string]func(ctx context.Context) error{
					"acquire":  func(ctx context.Context) error { _, err := own.Acquire(ctx, "new"); return err },
					"session":  func(ctx context.Context) error { _, err := n.OpenSession(ctx); return err },
					"claim":    func(ctx context.Context) error { _, err := n.ClaimTick(ctx, "job", 1); return err },
					"value":    func(ctx context.Context) error { return held.SetValue(ctx, "x") },
					"describe": func(ctx context.Context) error { _, err := n.Describe(ctx, "new"); return err },
					"validate": held.Validate,
					"members":  func(ctx context.Context) error { _, err := n.Admin().Members(ctx); return err },
					"release":  released.Release,
					"close":    ending.Close,
				} {
					c.harm(s)
					ctx, cancel := context.WithCancelCause(t.Context())
					timer := time.AfterFunc(c.after, func() { cancel(nil) })
					err := call(ctx)
					timer.Stop()
					cancel(nil)
					if err == nil {
						require.False(t, c.blamed, name)
					} else {
						require.ErrorIs(t, err, context.Canceled, name)
						if c.blamed {
							require.ErrorIs(t, err, quorumlock.ErrNoQuorum, name)
						} else {
							require.NotErrorIs(t, err, quorumlock.ErrNoQuorum, name)
							require.NotContains(t, err.Error(), "quorum:", name)
						}
					}
					s.AlterAll(func(s *simlog.Sim) { s.Faults = simlog.Faults{} })
					s.Heal()
					simtest.Elapse(3 * time.Second)
					require.NoError(t, n.Ready(simtest.Soon(t)))
					_, err = n.Describe(simtest.Soon(t), "new") // what the call left is done
					require.NoError(t, err, name)
				}
			})
		})
	}
}

// Who looks in a process sees what that process's calls left to be done when their ctx
// ended, in every group: a wait that was given up, a lock and a session that were given back.
func TestNobodyIsShownWhoHasGoneHere(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		_, err := nodes[2].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		s.AlterAll(func(s *simlog.Sim) { s.Faults.Delay = 50 * time.Millisecond })
		for range 20 {
			_, err := n.Acquire(testenv.Within(t, time.Second), "job")
			require.ErrorIs(t, err, context.DeadlineExceeded)
			info, err := n.Describe(simtest.Soon(t), "job")
			require.NoError(t, err)
			require.Empty(t, info.Waiters)

			_, err = n.AcquireAll(testenv.Within(t, time.Second), []string{"job", "x", "y", "z"})
			require.ErrorIs(t, err, context.DeadlineExceeded)
			infos, err := simtest.ListOf(n, simtest.Soon(t), "")
			require.NoError(t, err)
			require.Len(t, infos, 1)
			require.Empty(t, infos[0].Waiters)

			own, err := n.OpenSession(simtest.Soon(t))
			require.NoError(t, err)
			h, err := own.Acquire(simtest.Soon(t), "mine")
			require.NoError(t, err)
			if err := h.Release(testenv.Within(t, time.Nanosecond)); err != nil {
				require.ErrorIs(t, err, context.DeadlineExceeded)
			}
			info, err = n.Describe(simtest.Soon(t), "mine")
			require.NoError(t, err)
			require.Empty(t, info.Holders)
			if err := own.Close(testenv.Within(t, time.Nanosecond)); err != nil {
				require.ErrorIs(t, err, context.DeadlineExceeded)
			}
			roll, err := n.Sessions(simtest.Soon(t))
			require.NoError(t, err)
			for _, i := range roll {
				require.NotEqual(t, own.ID(), i.ID)
			}
		}
	})
}
