package scenarios

import (
	"context"
	"errors"
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// An ending tells when a hold ended for its holder, and what its context said.
type ending struct {
	at    time.Time
	cause error
}

func whenOver(t *testing.T, h *quorumlock.Hold) <-chan ending {
	ctx, cancel := h.Context(t.Context())
	c := make(chan ending, 1)
	go func() {
		defer cancel()
		<-ctx.Done()
		c <- ending{time.Now(), context.Cause(ctx)}
	}()
	return c
}

// A ratedClock runs faster or slower than the bubble's.
type ratedClock struct {
	clock.Clock
	start time.Time
	rate  float64
}

func (c ratedClock) Now() time.Time {
	return c.start.Add(time.Duration(c.rate * float64(time.Since(c.start))))
}

func (c ratedClock) Since(t time.Time) time.Duration { return c.Now().Sub(t) }

// real is how long a span of this clock takes.
func (c ratedClock) real(d time.Duration) time.Duration {
	return time.Duration(math.Ceil(float64(d) / c.rate))
}

func (c ratedClock) Timer(d time.Duration) *clock.Timer { return c.Clock.Timer(c.real(d)) }

func (c ratedClock) AfterFunc(d time.Duration, f func()) *clock.Timer {
	return c.Clock.AfterFunc(c.real(d), f)
}

func (c ratedClock) trust() time.Duration { return c.Now().Sub(c.start) + time.Hour }

// rated gives a node clocks of one rate.
func rated(o *quorumlock.Options, rate float64) {
	c := ratedClock{clock.New(), time.Now(), rate}
	probe.InstallClock(o, c, c.trust)
}

// A holder counts its MaxHold so that it stops before the leader has counted it,
// for all clocks whose rates differ by no more than an eighth, whether it was
// granted at once or had waited, and it has the whole of its time in both cases.
//
// MaxHold ends by two clocks: the holder's, from the grant on, and the leader's, from
// the entry on that says that the holder knows.
func TestMaxHoldEndsForTheHolderFirstForAllClocks(t *testing.T) {
	const d = 16 * time.Second
	for _, r := range []struct{ holder, leader float64 }{
		{1, 1}, {1, 1.14}, {0.88, 1}, {0.94, 1.07}, {1.14, 1}, {1, 0.88}, {1.06, 0.94}, {2, 2.2},
	} {
		for _, wait := range []time.Duration{0, time.Duration(testenv.Sized(t, 60, 5)) * time.Second} {
			t.Run(fmt.Sprintf("%v after %v", r, wait), func(t *testing.T) {
				simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) {
					rated(o, r.leader)
					if o.ReplicaID == 5 {
						rated(o, r.holder)
					}
				}, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
					before, err := nodes[2].Acquire(simtest.Soon(t), "job")
					require.NoError(t, err)
					long, cancel := context.WithTimeout(t.Context(), time.Hour)
					defer cancel()
					waiting := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[5].Acquire(long, "job", quorumlock.MaxHold(d)) })
					simtest.Elapse(wait)
					require.NoError(t, before.Release(simtest.Soon(t)))
					got := <-waiting
					require.NoError(t, got.Err)
					over := whenOver(t, got.Hold)
					require.Greater(t, got.Hold.Remaining(), time.Duration(0))
					next, err := nodes[3].Acquire(long, "job")
					granted := time.Now()
					require.NoError(t, err)
					require.ErrorIs(t, got.Hold.Err(), quorumlock.ErrMaxHold)
					lost := <-over
					require.ErrorIs(t, lost.cause, quorumlock.ErrMaxHold)
					require.ErrorIs(t, lost.cause, quorumlock.ErrLost)
					require.Less(t, lost.at, granted, "the holder stops first")
					held := lost.at.Sub(got.At)
					require.InDelta(t, float64(d)*7/8/r.holder, float64(held), float64(50*time.Millisecond), "%v", held)
					late := float64(local.CheckInterval(quorumlock.DefaultElectionTimeout, 0))/r.leader + float64(50*time.Millisecond) // the leader's next look
					require.InDelta(t, float64(d)/r.leader, float64(granted.Sub(got.At)), late)
					require.NoError(t, next.Err())
				})
			})
		}
	}
}

// MaxHold begins for both when the holder knows of its hold, and not before: here its
// replica is long in seeing it, and the grant is no shorter for that.
func TestMaxHoldBeginsWhenTheHolderKnows(t *testing.T) {
	const d = 16 * time.Second
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		own, err := nodes[5].OpenSession(simtest.Soon(t), quorumlock.TTL(time.Hour))
		require.NoError(t, err)
		before, err := nodes[2].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		waiting := simtest.InBackground(func() (*quorumlock.Hold, error) { return own.Acquire(t.Context(), "job", quorumlock.MaxHold(d)) })
		simtest.Elapse(30 * time.Second)
		s.Pause(5, true)
		require.NoError(t, before.Release(simtest.Soon(t)))
		next := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[3].Acquire(testenv.Within(t, time.Hour), "job") })
		simtest.Elapse(d)
		require.Empty(t, next, "the holder does not know yet")
		info, err := nodes[3].Describe(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.Zero(t, info.Holders[0].HeldUntil)
		require.Equal(t, d, info.Holders[0].MaxHold)
		s.Pause(5, false)
		got := <-waiting
		require.NoError(t, got.Err)
		require.Equal(t, d*7/8, got.Hold.Remaining())
		simtest.Elapse(d*7/8 - time.Millisecond)
		require.NoError(t, got.Hold.Err())
		require.Empty(t, next)
		n := <-next
		require.NoError(t, n.Err)
		require.GreaterOrEqual(t, n.At.Sub(got.At), d)
		require.ErrorIs(t, got.Hold.Err(), quorumlock.ErrMaxHold)
	})
}

// However often the leader changes, and whatever becomes of the other replicas, no
// time is cut short by it; nor is it lengthened by a leader that had followed.
func TestLeaderChangeShortensNoTime(t *testing.T) {
	const d = 30 * time.Second
	for what, begin := range map[string]func(t *testing.T, nodes map[uint64]*quorumlock.Node) *quorumlock.Hold{
		"MaxHold": func(t *testing.T, nodes map[uint64]*quorumlock.Node) *quorumlock.Hold {
			h, err := nodes[5].Acquire(simtest.Soon(t), "job", quorumlock.MaxHold(d))
			require.NoError(t, err)
			return h
		},
		"MinHold": func(t *testing.T, nodes map[uint64]*quorumlock.Node) *quorumlock.Hold {
			h, err := nodes[5].Acquire(simtest.Soon(t), "job", quorumlock.MinHold(d))
			require.NoError(t, err)
			require.NoError(t, h.Release(simtest.Soon(t)))
			return h
		},
		"LockDelay": func(t *testing.T, nodes map[uint64]*quorumlock.Node) *quorumlock.Hold {
			h, err := nodes[5].Acquire(simtest.Soon(t), "job", quorumlock.LockDelay(d))
			require.NoError(t, err)
			require.NoError(t, nodes[4].Admin().ForceRelease(simtest.Soon(t), "job", h.Token(), quorumlock.Audit{By: "ops", Reason: "test"}))
			return h
		},
	} {
		t.Run(what, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
				h := begin(t, nodes)
				began := time.Now()
				next := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[4].Acquire(testenv.Within(t, time.Hour), "job") })
				for time.Since(began) < d-time.Second {
					s.MoveLeader()
					simtest.Elapse(700 * time.Millisecond)
				}
				got := <-next
				require.NoError(t, got.Err)
				require.Error(t, h.Err())
				took := got.At.Sub(began)
				require.GreaterOrEqual(t, took, d)
				require.Less(t, took, d+time.Second)
				require.Greater(t, got.Hold.Token(), h.Token())
			})
		})
	}
}

// Replicas that are opened again, or brought up by a snapshot, count the times that
// run from then on: they are late and never early.
func TestRestartsAndSnapshotsShortenNoTime(t *testing.T) {
	const d = 30 * time.Second
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		max, err := nodes[5].Acquire(simtest.Soon(t), "max", quorumlock.MaxHold(d))
		require.NoError(t, err)
		min, err := nodes[5].Acquire(simtest.Soon(t), "min", quorumlock.MinHold(d))
		require.NoError(t, err)
		require.NoError(t, min.Release(simtest.Soon(t)))
		forced, err := nodes[5].Acquire(simtest.Soon(t), "delay", quorumlock.LockDelay(d))
		require.NoError(t, err)
		require.NoError(t, nodes[4].Admin().ForceRelease(simtest.Soon(t), "delay", forced.Token(), quorumlock.Audit{By: "ops", Reason: "test"}))
		over := whenOver(t, max)
		began := time.Now()
		var next []<-chan simtest.Outcome
		for _, name := range []string{"max", "min", "delay"} {
			next = append(next, simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[5].Acquire(testenv.Within(t, time.Hour), name) }))
		}
		simtest.Elapse(d / 3)
		for id := uint64(1); id <= 3; id++ {
			require.NoError(t, nodes[id].Close())
			nodes[id] = s.Open(t, s.Options(id))
			require.NoError(t, nodes[id].Ready(simtest.Soon(t)))
		}
		s.Pause(4, true)
		simtest.Elapse(d / 3)
		s.CatchUp(4)
		s.Cut(1, 2)
		synctest.Wait()
		s.Heal()
		for i := range next {
			got := <-next[i]
			require.NoError(t, got.Err)
			require.GreaterOrEqual(t, got.At.Sub(began), d)
			require.Less(t, got.At.Sub(began), 2*d)
		}
		lost := <-over
		require.ErrorIs(t, lost.cause, quorumlock.ErrMaxHold)
		require.Equal(t, d*7/8, lost.at.Sub(began), "the holder's time is its own")
	})
}

// After the loss by MaxHold a Release still gives the lock away, before the leader
// has counted all of it.
func TestReleaseAfterMaxHoldFreesAtOnce(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		began := time.Now()
		h, err := nodes[5].Acquire(simtest.Soon(t), "job", quorumlock.MaxHold(16*time.Second), quorumlock.LockDelay(time.Hour))
		require.NoError(t, err)
		next := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[3].Acquire(testenv.Within(t, time.Hour), "job") })
		<-h.Done()
		require.Equal(t, 14*time.Second, time.Since(began))
		require.Zero(t, h.Remaining())
		for range 2 {
			err := h.Release(simtest.Soon(t))
			require.ErrorIs(t, err, quorumlock.ErrLost)
			require.ErrorIs(t, err, quorumlock.ErrMaxHold)
		}
		got := <-next
		require.NoError(t, got.Err)
		require.Equal(t, 14*time.Second, got.At.Sub(began), "and a clean release has no delay")
		require.ErrorIs(t, h.Validate(simtest.Soon(t)), quorumlock.ErrMaxHold)
	})
}

// Do gives a lock back that it lost by MaxHold while fn ran.
func TestDoUnderMaxHold(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		began := time.Now()
		err := nodes[1].Do(simtest.Soon(t), "job", func(ctx context.Context, _ fencing.Token) error {
			<-ctx.Done()
			return context.Cause(ctx)
		}, quorumlock.MaxHold(8*time.Second))
		require.ErrorIs(t, err, quorumlock.ErrMaxHold)
		require.ErrorIs(t, err, quorumlock.ErrLost)
		_, err = nodes[2].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.Equal(t, 7*time.Second, time.Since(began))
	})
}

// A process that slept over the end of its MaxHold sees it before any timer has
// run, and one whose session was lost before says that.
func TestMaxHoldIsSleptOver(t *testing.T) {
	simtest.RunWith(t, func(o *quorumlock.Options, asleep func() time.Duration) {
		if awake := probe.LeaseClock(*o); o.ReplicaID == 5 {
			probe.SetLeaseClock(o, func() time.Duration { return awake() + asleep() })
		}
	}, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, sleep func(time.Duration)) {
		s, err := nodes[5].OpenSession(simtest.Soon(t), quorumlock.TTL(time.Hour))
		require.NoError(t, err)
		h, err := s.Acquire(simtest.Soon(t), "job", quorumlock.MaxHold(8*time.Second))
		require.NoError(t, err)
		require.Equal(t, 7*time.Second, h.Remaining())
		ctx, cancel := h.Context(t.Context())
		defer cancel()
		sleep(7*time.Second - 1)
		require.NoError(t, ctx.Err())
		require.Equal(t, time.Duration(1), h.Remaining())
		sleep(1)
		require.Zero(t, h.Remaining())
		require.ErrorIs(t, ctx.Err(), context.Canceled)
		require.ErrorIs(t, context.Cause(ctx), quorumlock.ErrMaxHold)
		select {
		case <-h.Done():
		default:
			t.Fatal("Done is open after Err was not nil")
		}
		require.NoError(t, s.Err(), "the session lives")
		h, err = s.Acquire(simtest.Soon(t), "later", quorumlock.MaxHold(8*time.Second))
		require.NoError(t, err)
		sleep(7 * time.Second)
		require.ErrorIs(t, h.Release(simtest.Soon(t)), quorumlock.ErrMaxHold, "it may have been another's before Release was called")

		h, err = nodes[5].Acquire(simtest.Soon(t), "other", quorumlock.MaxHold(time.Hour))
		require.NoError(t, err)
		require.LessOrEqual(t, h.Remaining(), quorumlock.DefaultSessionTTL, "no longer than the session")
		sleep(quorumlock.DefaultSessionTTL)
		require.ErrorIs(t, h.Err(), quorumlock.ErrSessionExpired)
		require.NotErrorIs(t, h.Err(), quorumlock.ErrMaxHold)
	})
}

// A release, a close of the session and a shutdown take effect no sooner than
// MinHold after the grant, whoever leads; the holder need not wait for it.
func TestMinHoldOutlivesEveryCleanEnd(t *testing.T) {
	const d = 30 * time.Second
	for end, f := range map[string]func(*quorumlock.Node, *quorumlock.Hold, context.Context) error{
		"release":  func(_ *quorumlock.Node, h *quorumlock.Hold, ctx context.Context) error { return h.Release(ctx) },
		"close":    func(_ *quorumlock.Node, h *quorumlock.Hold, ctx context.Context) error { return h.Session().Close(ctx) },
		"shutdown": func(n *quorumlock.Node, _ *quorumlock.Hold, ctx context.Context) error { return n.Shutdown(ctx) },
	} {
		for _, opts := range [][]quorumlock.AcquireOption{
			{quorumlock.MinHold(d)}, {quorumlock.MinHold(d), quorumlock.Shared()}, {quorumlock.MinHold(d), quorumlock.Limit(3), quorumlock.Permits(3)}, {quorumlock.MinHold(d), quorumlock.MaxHold(time.Hour), quorumlock.LockDelay(time.Hour)},
		} {
			t.Run(fmt.Sprint(end, len(opts)), func(t *testing.T) {
				simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
					s, err := nodes[5].OpenSession(simtest.Soon(t))
					require.NoError(t, err)
					h, err := s.Acquire(simtest.Soon(t), "tick", opts...)
					require.NoError(t, err)
					began := time.Now()
					simtest.Elapse(d / 2)
					started := time.Now()
					require.NoError(t, f(nodes[5], h, simtest.Soon(t)))
					require.Zero(t, time.Since(started), "the holder does not wait")
					require.Error(t, h.Err())
					kept(t, nodes[3], h, began.Add(d))
					var next []quorumlock.AcquireOption // a reader would be let in beside one that is kept
					if h.Mode() == quorumlock.ModeCounted {
						next = opts[1:]
					}
					got, err := nodes[3].Acquire(simtest.Soon(t), "tick", next...)
					require.NoError(t, err)
					require.GreaterOrEqual(t, time.Since(began), d)
					require.Less(t, time.Since(began), d+time.Second)
					require.Greater(t, got.Token(), h.Token())
				})
			})
		}
	}
}

// kept checks that a hold is described as released and kept.
func kept(t *testing.T, n *quorumlock.Node, h *quorumlock.Hold, until time.Time) {
	t.Helper()
	info, err := n.Describe(simtest.Soon(t), h.Name())
	require.NoError(t, err)
	require.Len(t, info.Holders, 1)
	x := info.Holders[0]
	require.True(t, x.Released)
	require.Equal(t, h.Token(), x.Token)
	require.WithinDuration(t, until, x.KeptUntil, time.Second)
	_, err = n.TryAcquire(simtest.Soon(t), h.Name(), quorumlock.Limit(3), quorumlock.Permits(3))
	require.True(t, errors.Is(err, quorumlock.ErrHeld) || errors.Is(err, quorumlock.ErrMode))
}

// After MinHold a release takes effect at once, and a session that is lost frees
// the lock at once even before.
func TestMinHoldEnds(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[5].Acquire(simtest.Soon(t), "tick", quorumlock.MinHold(20*time.Second))
		require.NoError(t, err)
		simtest.Elapse(21 * time.Second)
		require.NoError(t, h.Release(simtest.Soon(t)))
		h, err = nodes[5].TryAcquire(simtest.Soon(t), "tick", quorumlock.MinHold(time.Hour))
		require.NoError(t, err)
		s.Cut(5)
		began := time.Now()
		_, err = nodes[3].Acquire(simtest.Soon(t), "tick")
		require.NoError(t, err)
		require.Less(t, time.Since(began), quorumlock.DefaultSessionTTL)
		require.ErrorIs(t, h.Err(), quorumlock.ErrSessionExpired)

		h, err = nodes[4].Acquire(simtest.Soon(t), "restart", quorumlock.MinHold(time.Hour))
		require.NoError(t, err)
		require.NoError(t, nodes[4].Close())
		nodes[4] = s.Open(t, s.Options(4))
		began = time.Now()
		next, err := nodes[3].Acquire(simtest.Soon(t), "restart", quorumlock.MinHold(time.Hour))
		require.NoError(t, err)
		require.Less(t, time.Since(began), time.Second)
		require.Greater(t, next.Token(), h.Token())
		require.NoError(t, nodes[1].Admin().ForceRelease(simtest.Soon(t), "restart", next.Token(), quorumlock.Audit{By: "ops", Reason: "it need not be waited for"}))
		_, err = nodes[1].TryAcquire(simtest.Soon(t), "restart")
		require.NoError(t, err)
	})
}

// A lock whose hold was lost is granted to nobody before its LockDelay is over, and
// at once when the end was clean.
func TestLockDelayFollowsUncleanEnds(t *testing.T) {
	const d = 40 * time.Second
	type world struct {
		s     *simtest.Sim
		nodes map[uint64]*quorumlock.Node
		h     *quorumlock.Hold
		sleep func(time.Duration)
	}
	for end, c := range map[string]struct {
		delayed bool
		do      func(t *testing.T, w world)
	}{
		"expired": {true, func(t *testing.T, w world) {
			w.s.Cut(5)
			simtest.Elapse(8*time.Second + local.CheckInterval(quorumlock.DefaultElectionTimeout, quorumlock.DefaultSessionTTL) + 50*time.Millisecond) // the lease, and a look
		}},
		"given up by its own process": {true, func(t *testing.T, w world) {
			w.sleep(quorumlock.DefaultSessionTTL)
			require.ErrorIs(t, w.h.Err(), quorumlock.ErrSessionExpired)
		}},
		"restarted": {true, func(t *testing.T, w world) {
			require.NoError(t, w.nodes[5].Close())
			w.nodes[5] = w.s.Open(t, w.s.Options(5))
		}},
		"hold forced": {true, func(t *testing.T, w world) {
			require.NoError(t, w.nodes[2].Admin().ForceRelease(simtest.Soon(t), "job", w.h.Token(), quorumlock.Audit{By: "ops", Reason: "test"}))
		}},
		"session forced": {true, func(t *testing.T, w world) {
			require.NoError(t, w.nodes[2].Admin().ForceClose(simtest.Soon(t), w.h.Session().ID(), quorumlock.Audit{By: "ops", Reason: "test"}))
		}},
		"MaxHold": {true, func(*testing.T, world) {
			simtest.Elapse(16*time.Second + local.CheckInterval(quorumlock.DefaultElectionTimeout, 0) + 50*time.Millisecond)
		}},
		"released": {false, func(t *testing.T, w world) { require.NoError(t, w.h.Release(simtest.Soon(t))) }},
		"closed":   {false, func(t *testing.T, w world) { require.NoError(t, w.h.Session().Close(simtest.Soon(t))) }},
		"shut down": {false, func(t *testing.T, w world) {
			require.NoError(t, w.nodes[5].Shutdown(simtest.Soon(t)))
		}},
	} {
		t.Run(end, func(t *testing.T) {
			simtest.RunWith(t, func(o *quorumlock.Options, asleep func() time.Duration) {
				if awake := probe.LeaseClock(*o); o.ReplicaID == 5 {
					probe.SetLeaseClock(o, func() time.Duration { return awake() + asleep() })
				}
			}, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, sleep func(time.Duration)) {
				h, err := nodes[5].Acquire(simtest.Soon(t), "job", quorumlock.LockDelay(d), quorumlock.MaxHold(16*time.Second))
				require.NoError(t, err)
				c.do(t, world{s, nodes, h, sleep})
				synctest.Wait()
				over := time.Now()
				require.Error(t, h.Err())
				if !c.delayed {
					_, err := nodes[3].TryAcquire(simtest.Soon(t), "job")
					require.NoError(t, err)
					return
				}
				testenv.Eventually(t, "the end is applied", func() bool {
					info, err := nodes[3].Describe(simtest.Soon(t), "job")
					require.NoError(t, err)
					return len(info.Holders) == 0
				})
				delayed(t, nodes[3], over.Add(d))
				for range 20 {
					s.MoveLeader()
					simtest.Elapse(time.Second)
				}
				delayed(t, nodes[4], over.Add(d))
				next, err := nodes[3].Acquire(simtest.Soon(t), "job")
				require.NoError(t, err)
				require.GreaterOrEqual(t, time.Since(over), d-200*time.Millisecond)
				require.Less(t, time.Since(over), d+time.Second)
				require.Greater(t, next.Token(), h.Token())
			})
		})
	}
}

// While a lock is delayed, nothing that happens in its line makes it free: not those
// who leave, not a release of what was beside it, not a try in another mode.
func TestNothingEndsALockDelayEarly(t *testing.T) {
	const d = 20 * time.Second
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		a, err := nodes[1].Acquire(simtest.Soon(t), "doc", quorumlock.Shared(), quorumlock.LockDelay(d))
		require.NoError(t, err)
		own, err := nodes[2].OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		b, err := own.Acquire(simtest.Soon(t), "doc", quorumlock.Shared())
		require.NoError(t, err)
		began := time.Now()
		require.NoError(t, nodes[3].Admin().ForceClose(simtest.Soon(t), a.Session().ID(), quorumlock.Audit{By: "ops", Reason: "test"}))
		require.NoError(t, b.Err(), "a reader of another session goes on")
		_, err = nodes[4].TryAcquire(simtest.Soon(t), "doc", quorumlock.Shared())
		require.ErrorIs(t, err, quorumlock.ErrHeld, "but nobody joins it")
		var waits []<-chan simtest.Outcome
		for _, opts := range [][]quorumlock.AcquireOption{nil, {quorumlock.Shared()}, nil, {quorumlock.Shared()}} {
			waits = append(waits, simtest.InBackground(func() (*quorumlock.Hold, error) {
				ctx := testenv.Within(t, time.Hour)
				if len(waits) == 0 {
					ctx = testenv.Within(t, time.Second)
				}
				return nodes[4].Acquire(ctx, "doc", opts...)
			}))
		}
		require.ErrorIs(t, (<-waits[0]).Err, context.DeadlineExceeded)
		require.NoError(t, b.Release(simtest.Soon(t)))
		require.NoError(t, own.Close(simtest.Soon(t)))
		for _, opts := range [][]quorumlock.AcquireOption{nil, {quorumlock.Shared()}, {quorumlock.Limit(2)}} {
			_, err = nodes[5].TryAcquire(simtest.Soon(t), "doc", opts...)
			require.Error(t, err)
		}
		_, err = nodes[5].TryAcquireAll(simtest.Soon(t), []string{"doc", "other"})
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		for _, w := range waits[1:] {
			got := <-w
			require.NoError(t, got.Err)
			require.GreaterOrEqual(t, got.At.Sub(began), d)
			require.NoError(t, got.Hold.Release(simtest.Soon(t)))
		}
		simtest.Settled(t, nodes)
	})
}

// delayed checks that a lock is described as kept from being granted.
func delayed(t *testing.T, n *quorumlock.Node, until time.Time) {
	t.Helper()
	info, err := n.Describe(simtest.Soon(t), "job")
	require.NoError(t, err)
	require.Empty(t, info.Holders)
	require.WithinDuration(t, until, info.DelayedUntil, time.Second)
	_, err = n.TryAcquire(simtest.Soon(t), "job")
	var held *quorumlock.HeldError
	require.ErrorAs(t, err, &held)
	require.True(t, held.Delayed)
	require.Empty(t, held.Holders)
	require.Zero(t, held.Mode)
	require.ErrorContains(t, err, "delayed by a lock delay")
	list, err := simtest.ListOf(n, simtest.Soon(t), "")
	require.NoError(t, err)
	require.Len(t, list, 1)
	require.Equal(t, info.DelayedUntil, list[0].DelayedUntil)
}

// What a deposed leader says late ends no time of a later hold. Here everything
// that was ever said is said again while times run.
func TestLateWordsEndNoTime(t *testing.T) {
	const d = 20 * time.Second
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		round := func() (holds []*quorumlock.Hold) {
			for _, o := range []struct {
				name string
				opt  quorumlock.AcquireOption
			}{{"max", quorumlock.MaxHold(d)}, {"min", quorumlock.MinHold(d)}, {"delay", quorumlock.LockDelay(d)}} {
				h, err := nodes[5].Acquire(simtest.Soon(t), o.name, o.opt)
				require.NoError(t, err)
				holds = append(holds, h)
			}
			require.NoError(t, holds[1].Release(simtest.Soon(t)))
			require.NoError(t, nodes[4].Admin().ForceRelease(simtest.Soon(t), "delay", holds[2].Token(), quorumlock.Audit{By: "ops", Reason: "test"}))
			return holds
		}
		round()
		simtest.Elapse(d + time.Second)
		dues := 0
		leader, _ := probe.Engine(nodes[1], 0).Leader()
		for _, b := range s.Entries() {
			var e wire.Entry
			require.NoError(t, wire.DecodeEntry(b, &e))
			for i := range e.Commands {
				if e.Commands[i].Op == wire.FireTimer {
					dues++
					require.Equal(t, leader, e.Replica, "the leader says it, and nobody else")
				}
			}
		}
		require.GreaterOrEqual(t, dues, 3)
		began := time.Now()
		holds := round()
		s.Alter(func() { s.Log = append(s.Log, s.Log...) })
		synctest.Wait()
		require.NoError(t, holds[0].Validate(simtest.Soon(t)))
		for _, name := range []string{"max", "min", "delay"} {
			_, err := nodes[3].TryAcquire(simtest.Soon(t), name)
			require.ErrorIs(t, err, quorumlock.ErrHeld, name)
		}
		for _, name := range []string{"max", "min", "delay"} {
			h, err := nodes[3].Acquire(simtest.Soon(t), name)
			require.NoError(t, err)
			require.GreaterOrEqual(t, time.Since(began), d, name)
			require.NoError(t, h.Release(simtest.Soon(t)))
		}
	})
}

// A replica that restarts from a snapshot has not begun its new life when it reads
// that. Should it lead then, it must end the times that run in it all the same.
func TestTimesOfASnapshotReadBeforeTheBoot(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		victim, err := nodes[1].OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		_, err = victim.Acquire(simtest.Soon(t), "job", quorumlock.LockDelay(5*time.Second))
		require.NoError(t, err)
		require.NoError(t, nodes[3].Admin().ForceClose(simtest.Soon(t), victim.ID(), quorumlock.Audit{By: "ops", Reason: "test"}))
		require.NoError(t, nodes[2].Close())
		s.Alter(func() { s.Faults.Snapshot = 1 })
		s.Pause(2, true)
		nodes[2] = s.Open(t, s.Options(2))
		// The snapshot is the first thing that it applies: its boot comes after.
		s.Pause(2, false)
		require.NoError(t, nodes[2].Ready(simtest.Soon(t)))
		s.Alter(func() { s.Faults = simlog.Faults{}; s.Lead(2) })
		began := time.Now()
		h, err := nodes[4].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.Less(t, time.Since(began), 6*time.Second)
		require.NoError(t, h.Release(simtest.Soon(t)))
	})
}

// A crashed holder's locks come free a lease and a look after its last renewal.
func TestCrashedHolderIsFoundAtTheNextLook(t *testing.T) {
	for _, ttl := range []time.Duration{5 * time.Second, quorumlock.DefaultSessionTTL, time.Minute} {
		simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
			leader, _ := probe.Engine(nodes[1], 0).Leader()
			holder, next := nodes[leader%5+1], nodes[(leader+1)%5+1]
			s, err := holder.OpenSession(simtest.Soon(t), quorumlock.TTL(ttl))
			require.NoError(t, err)
			_, err = s.Acquire(simtest.Soon(t), "job")
			require.NoError(t, err)
			require.NoError(t, holder.Close())
			synctest.Wait()
			closed := time.Now()
			_, err = next.Acquire(simtest.Soon(t), "job")
			require.NoError(t, err)
			require.Less(t, time.Since(closed), sessions.Lease(ttl)+local.CheckInterval(quorumlock.DefaultElectionTimeout, ttl)+100*time.Millisecond)
			require.Greater(t, time.Since(closed), sessions.Trust(ttl)-time.Second)
		})
	}
}
