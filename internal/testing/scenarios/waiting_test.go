package scenarios

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// A line of readers, writers, and those who want several names at once is served in
// the order of arrival, and readers that stand together are granted together.
func TestMixedQueueIsServedInOrder(t *testing.T) {
	rng := dice(t)
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		const waiters = 80
		held, err := nodes[1].Acquire(simtest.Soon(t), "doc")
		require.NoError(t, err)
		events := simtest.Watching(t, nodes[2], "doc")
		synctest.Wait()
		var arrived []sessions.ID
		modes := make(map[sessions.ID]quorumlock.Mode)
		done := make(chan error, waiters)
		for i := range waiters {
			s, err := nodes[uint64(1+rng.IntN(5))].OpenSession(simtest.Soon(t))
			require.NoError(t, err)
			arrived = append(arrived, s.ID())
			acquire := func() (*quorumlock.Hold, error) { return s.Acquire(t.Context(), "doc") }
			modes[s.ID()] = quorumlock.ModeExclusive
			switch rng.IntN(5) {
			case 0:
				acquire = func() (*quorumlock.Hold, error) {
					return s.AcquireAll(t.Context(), []string{"doc", fmt.Sprint("other", i%3)})
				}
			case 1, 2, 3:
				modes[s.ID()] = quorumlock.ModeShared
				acquire = func() (*quorumlock.Hold, error) { return s.Acquire(t.Context(), "doc", quorumlock.Shared()) }
			}
			go func() {
				h, err := acquire()
				if err == nil {
					time.Sleep(10 * time.Millisecond)
					err = h.Release(t.Context())
				}
				done <- err
			}()
			synctest.Wait()
		}
		simtest.AwaitWaiters(t, nodes[3], "doc", waiters)
		require.NoError(t, held.Release(simtest.Soon(t)))
		for range waiters {
			require.NoError(t, <-done)
		}
		synctest.Wait()
		var granted []sessions.ID
		beside := 0 // how many hold
		for len(events) > 0 {
			switch e := <-events; e.Kind {
			case quorumlock.EventGranted:
				require.Equal(t, modes[e.Session], e.Mode)
				if beside > 0 {
					require.Equal(t, quorumlock.ModeShared, e.Mode)
				}
				granted = append(granted, e.Session)
				beside++
			case quorumlock.EventReleased:
				beside = max(beside-1, 0)
				if next := len(granted); beside == 0 && next < waiters {
					continue
				} else if next < waiters {
					require.Equal(t, quorumlock.ModeExclusive, modes[arrived[next]], "a reader that stands next to readers waits for nothing")
				}
			}
		}
		require.Equal(t, arrived, granted)
		simtest.Settled(t, nodes)
	})
}

// A wait that its caller gives up leaves nothing, in whatever mode, and those behind
// it are granted what it stood in the way of.
func TestCancelledWaitsLeaveNothingInAnyMode(t *testing.T) {
	for what, c := range map[string]struct {
		held   []quorumlock.AcquireOption
		wait   func(n *quorumlock.Node, ctx context.Context) (*quorumlock.Hold, error)
		behind []quorumlock.AcquireOption // can be had beside the holder
	}{
		"writer": {[]quorumlock.AcquireOption{quorumlock.Shared()}, func(n *quorumlock.Node, ctx context.Context) (*quorumlock.Hold, error) {
			return n.Acquire(ctx, "job", quorumlock.MinHold(time.Hour))
		}, []quorumlock.AcquireOption{quorumlock.Shared()}},
		"reader": {nil, func(n *quorumlock.Node, ctx context.Context) (*quorumlock.Hold, error) {
			return n.Acquire(ctx, "job", quorumlock.Shared())
		}, nil},
		"worker": {[]quorumlock.AcquireOption{quorumlock.Limit(3), quorumlock.Permits(2)}, func(n *quorumlock.Node, ctx context.Context) (*quorumlock.Hold, error) {
			return n.Acquire(ctx, "job", quorumlock.Limit(3), quorumlock.Permits(2), quorumlock.MaxHold(time.Hour))
		}, []quorumlock.AcquireOption{quorumlock.Limit(3)}},
		"several": {[]quorumlock.AcquireOption{quorumlock.Shared()}, func(n *quorumlock.Node, ctx context.Context) (*quorumlock.Hold, error) {
			return n.AcquireAll(ctx, []string{"job", "free", "also free"})
		}, []quorumlock.AcquireOption{quorumlock.Shared()}},
	} {
		t.Run(what, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
				held, err := nodes[1].Acquire(simtest.Soon(t), "job", c.held...)
				require.NoError(t, err)
				ctx, cancel := context.WithCancel(t.Context())
				waiting := simtest.InBackground(func() (*quorumlock.Hold, error) { return c.wait(nodes[2], ctx) })
				list, err := simtest.ListOf(nodes[3], simtest.Soon(t), "")
				require.NoError(t, err)
				for _, l := range list {
					require.Len(t, l.Waiters, 1, l.Name)
				}
				var behind <-chan simtest.Outcome
				if c.behind != nil {
					behind = simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[4].Acquire(simtest.Soon(t), "job", c.behind...) })
					require.Empty(t, behind)
				}
				cancel()
				got := <-waiting
				require.ErrorIs(t, got.Err, quorumlock.ErrHeld)
				require.ErrorIs(t, got.Err, context.Canceled)
				if behind != nil {
					b := <-behind
					require.NoError(t, b.Err)
					require.NoError(t, b.Hold.Release(simtest.Soon(t)))
				}
				require.NoError(t, held.Release(simtest.Soon(t)))
				synctest.Wait()
				for _, name := range []string{"job", "free", "also free"} {
					info, err := nodes[3].Describe(simtest.Soon(t), name)
					require.NoError(t, err)
					require.Equal(t, quorumlock.LockInfo{Name: name}, info)
				}
				list, err = simtest.ListOf(nodes[3], simtest.Soon(t), "")
				require.NoError(t, err)
				require.Empty(t, list)
				require.Zero(t, nodes[2].Status().Holds+nodes[2].Status().Waits)
				infos, err := nodes[4].Sessions(simtest.Soon(t))
				require.NoError(t, err)
				for _, i := range infos {
					require.Zero(t, i.Holds+i.Waits)
				}
				simtest.Settled(t, nodes)
			})
		})
	}
}

// A line is as long as its callers let it be, and a session has no more places than
// it may have; more are refused at once.
//
// In tolgee-platform#3908, the waiters of one hot lock occupied the whole worker pool.
func TestQueuesAreBounded(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		holder, err := nodes[1].Acquire(simtest.Soon(t), "a", quorumlock.Shared())
		require.NoError(t, err)
		pool, err := nodes[1].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(3), quorumlock.Permits(3))
		require.NoError(t, err)
		full := func(on simtest.Locker, name string, opts ...quorumlock.AcquireOption) {
			t.Helper()
			started := time.Now()
			_, err := on.Acquire(simtest.Soon(t), name, opts...)
			require.ErrorIs(t, err, quorumlock.ErrQueueFull)
			require.Zero(t, time.Since(started), "at once")
		}
		full(nodes[2], "a", quorumlock.MaxQueue(0))
		full(nodes[2], "pool", quorumlock.MaxQueue(0), quorumlock.Limit(3))
		_, err = nodes[2].Acquire(simtest.Soon(t), "a", quorumlock.MaxQueue(0), quorumlock.Shared())
		require.NoError(t, err, "nobody need wait")
		first, cancel := context.WithCancel(t.Context())
		waiting := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[2].Acquire(first, "a", quorumlock.MaxQueue(1)) })
		full(nodes[3], "a", quorumlock.MaxQueue(1), quorumlock.Shared())

		s, err := nodes[4].OpenSession(simtest.Soon(t), quorumlock.MaxWaits(2))
		require.NoError(t, err)
		_, err = s.AcquireAll(simtest.Soon(t), []string{"x", "y", "z"})
		require.NoError(t, err, "what need not wait is not counted")
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		one := simtest.InBackground(func() (*quorumlock.Hold, error) { return s.Acquire(ctx, "pool", quorumlock.Limit(3)) })
		_, err = s.AcquireAll(simtest.Soon(t), []string{"a", "b"})
		require.ErrorIs(t, err, quorumlock.ErrQueueFull, "it would have three places")
		two := simtest.InBackground(func() (*quorumlock.Hold, error) { return s.Acquire(ctx, "a") })
		full(s, "a")
		full(s, "pool", quorumlock.Limit(3))
		info, err := nodes[5].Sessions(simtest.Soon(t))
		require.NoError(t, err)
		require.Equal(t, []int{3, 2}, []int{info[len(info)-1].Holds, info[len(info)-1].Waits})
		_, err = s.TryAcquire(simtest.Soon(t), "a")
		require.ErrorIs(t, err, quorumlock.ErrHeld, "a try does not wait")
		_, err = nodes[4].AcquireAll(testenv.Within(t, time.Second), []string{"a", "b", "c"})
		require.ErrorIs(t, err, quorumlock.ErrHeld, "the node's own session has no limit")
		require.NoError(t, pool.Release(simtest.Soon(t)))
		require.NoError(t, (<-one).Err)
		three := simtest.InBackground(func() (*quorumlock.Hold, error) { return s.AcquireAll(ctx, []string{"a"}) })
		stop()
		require.ErrorIs(t, (<-two).Err, context.Canceled)
		require.ErrorIs(t, (<-three).Err, context.Canceled)
		cancel()
		require.ErrorIs(t, (<-waiting).Err, context.Canceled)
		none, err := nodes[4].OpenSession(simtest.Soon(t), quorumlock.MaxWaits(0))
		require.NoError(t, err)
		full(none, "a")
		_, err = none.Acquire(simtest.Soon(t), "free")
		require.NoError(t, err)
		require.NoError(t, holder.Release(simtest.Soon(t)))
	})
}

// A refusal says who has the lock, since when, in which mode, and how many stand
// before us, whether it was a try or a wait that ran out.
func TestHeldErrorSaysAll(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		s, err := nodes[1].OpenSession(simtest.Soon(t), quorumlock.Owner("worker"))
		require.NoError(t, err)
		simtest.Elapse(time.Minute)
		since := time.Now()
		h, err := s.Acquire(simtest.Soon(t), "pool", quorumlock.Limit(4), quorumlock.Permits(2))
		require.NoError(t, err)
		other, err := nodes[2].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(4))
		require.NoError(t, err)
		simtest.Elapse(time.Second)
		want := quorumlock.HeldError{Name: "pool", Mode: quorumlock.ModeCounted, Limit: 4, Taken: 3}
		check := func(err error, ahead int) {
			t.Helper()
			var held *quorumlock.HeldError
			require.ErrorAs(t, err, &held)
			require.Len(t, held.Holders, 2)
			x := held.Holders[0]
			require.Equal(t, []any{s.ID(), "worker", uint64(1), quorumlock.ModeCounted, h.Token(), []int{0, 1}},
				[]any{x.Session, x.Owner, x.Replica, x.Mode, x.Token, x.Slots})
			require.True(t, x.AcquiredAt.Equal(since))
			require.Equal(t, other.Token(), held.Holders[1].Token)
			require.Equal(t, "owner-2", held.Holders[1].Owner)
			w := want
			w.Holders, w.Ahead = held.Holders, ahead
			require.EqualExportedValues(t, w, *held)
			require.ErrorContains(t, err, fmt.Sprintf(
				`"pool" is held, 3 of 4 permits, by "worker" (session %s, token %s, since 2000-01-01T00:01:00Z) and by "owner-2"`, s.ID(), h.Token()))
		}
		_, err = nodes[3].TryAcquire(simtest.Soon(t), "pool", quorumlock.Limit(4), quorumlock.Permits(2))
		check(err, 0)
		require.NotErrorIs(t, err, context.DeadlineExceeded)
		var waits []<-chan simtest.Outcome
		for i := range 3 {
			waits = append(waits, simtest.InBackground(func() (*quorumlock.Hold, error) {
				return nodes[3].Acquire(testenv.Within(t, time.Duration(20-i)*time.Second), "pool", quorumlock.Limit(4), quorumlock.Permits(2))
			}))
		}
		_, err = nodes[3].TryAcquire(simtest.Soon(t), "pool", quorumlock.Limit(4))
		check(err, 3)
		for i := 2; i >= 0; i-- {
			got := <-waits[i]
			check(got.Err, i)
			require.ErrorIs(t, got.Err, context.DeadlineExceeded)
			require.ErrorContains(t, got.Err, context.DeadlineExceeded.Error())
			if i > 0 {
				require.ErrorContains(t, got.Err, fmt.Sprintf("%d ahead in the queue", i))
			}
		}
	})
}

// Of several names, a refusal tells of the one that is in the way, and of the line
// of that one.
func TestHeldErrorOfSeveralNames(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "b")
		require.NoError(t, err)
		before := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[2].Acquire(testenv.Within(t, time.Minute), "b") })
		third := simtest.InBackground(func() (*quorumlock.Hold, error) {
			return nodes[2].Acquire(testenv.Within(t, time.Minute), "b", quorumlock.Shared())
		})
		_, err = nodes[3].TryAcquireAll(simtest.Soon(t), []string{"c", "b", "a"})
		var held *quorumlock.HeldError
		require.ErrorAs(t, err, &held)
		require.Equal(t, "b", held.Name)
		require.Equal(t, 2, held.Ahead)
		require.Equal(t, h.Token(), held.Holders[0].Token)
		require.ErrorContains(t, err, `acquire ["a" "b" "c"]`)
		require.NotErrorIs(t, err, context.DeadlineExceeded, "a try does not wait")

		_, err = nodes[3].AcquireAll(testenv.Within(t, 10*time.Second), []string{"c", "b", "a"})
		require.ErrorAs(t, err, &held)
		require.Equal(t, "b", held.Name)
		require.Equal(t, 2, held.Ahead, "in the line of b")
		require.ErrorIs(t, err, context.DeadlineExceeded)

		all := simtest.InBackground(func() (*quorumlock.Hold, error) {
			return nodes[3].AcquireAll(testenv.Within(t, 10*time.Second), []string{"c", "a", "b"})
		})
		simtest.AwaitWaiters(t, nodes[3], "a", 1)
		_, err = nodes[4].TryAcquire(simtest.Soon(t), "a")
		require.ErrorAs(t, err, &held, "nobody overtakes who waits for several")
		require.Empty(t, held.Holders)
		require.Equal(t, 1, held.Ahead)
		require.ErrorContains(t, err, `"a" is reserved for a waiter`)
		info, err := nodes[4].Describe(simtest.Soon(t), "c")
		require.NoError(t, err)
		require.Equal(t, []string{"a", "b", "c"}, info.Waiters[0].Names)
		require.Equal(t, quorumlock.ModeExclusive, info.Mode)
		require.ErrorIs(t, (<-all).Err, context.DeadlineExceeded)
		require.NoError(t, h.Release(simtest.Soon(t)))
		got := <-before
		require.NoError(t, got.Err)
		require.NoError(t, got.Hold.Release(simtest.Soon(t)))
		require.NoError(t, (<-third).Err)
	})
}

// A thousand waiters that are dead, or have gone, cost the next live one nothing:
// it is granted in the very entry that ends the hold, or them.
func TestAThousandDeadWaitersCostNothing(t *testing.T) {
	for mode, opts := range map[string][]quorumlock.AcquireOption{
		"exclusive": nil, "shared": {quorumlock.Shared()}, "counted": {quorumlock.Limit(3), quorumlock.Permits(3)}, "several": {},
	} {
		t.Run(mode, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
				holding := opts
				if mode == "shared" {
					holding = nil
				}
				held, err := nodes[1].Acquire(simtest.Soon(t), "job", holding...)
				require.NoError(t, err)
				dead, err := nodes[2].OpenSession(simtest.Soon(t))
				require.NoError(t, err)
				failed := make(chan error, 1000)
				for i := range 1000 {
					go func() {
						ctx := t.Context()
						var err error
						switch {
						case mode == "several":
							_, err = dead.AcquireAll(ctx, []string{"job", fmt.Sprint("other ", i%7)})
						case i%2 == 0 && mode != "counted":
							_, err = dead.Acquire(ctx, "job") // among the readers, so that none is next to the holder
						default:
							_, err = dead.Acquire(ctx, "job", opts...)
						}
						failed <- err
					}()
				}
				simtest.Elapse(time.Second)
				simtest.AwaitWaiters(t, nodes[1], "job", 1000)
				live := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[3].Acquire(t.Context(), "job", opts...) })
				require.NoError(t, nodes[4].Admin().ForceClose(simtest.Soon(t), dead.ID(), quorumlock.Audit{By: "ops", Reason: "test"}))
				for range 1000 {
					require.ErrorIs(t, <-failed, quorumlock.ErrRevoked)
				}
				simtest.AwaitWaiters(t, nodes[1], "job", 1)
				before := s.Length()
				require.NoError(t, held.Release(simtest.Soon(t)))
				got := <-live
				require.NoError(t, got.Err)
				require.Equal(t, before+1, s.Length())
				require.NoError(t, got.Hold.Release(simtest.Soon(t)))
				synctest.Wait()
				list, err := simtest.ListOf(nodes[1], simtest.Soon(t), "")
				require.NoError(t, err)
				require.Empty(t, list)
				simtest.Settled(t, nodes)
			})
		})
	}
}

// A refusal costs the same however many wait in the queue: a crowd that gives up at once,
// or tries again and again, does not hold up its replica.
func TestRefusalCostsNoMoreInALongQueue(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		held, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		var calls sync.WaitGroup
		allocs := func(waiters int) (n float64) {
			for range waiters {
				calls.Go(func() { _, _ = nodes[2].Acquire(ctx, "job") })
			}
			simtest.Elapse(time.Second)
			synctest.Wait() // what others do at this moment would be counted too
			probe.View(nodes[2], 0, func(state lockfsm.View) {
				n = testing.AllocsPerRun(10, func() { _ = machine.HeldError(state, "job", 1) })
			})
			return n
		}
		few := allocs(1)
		many := allocs(999)
		simtest.AwaitWaiters(t, nodes[2], "job", 1000)
		require.NotZero(t, few)
		require.Equal(t, few, many)
		cancel()
		calls.Wait()
		require.NoError(t, held.Release(simtest.Soon(t)))
	})
}

// A writer is granted although readers keep coming, each before the last has gone.
func TestNoWriterStarves(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		done := make(chan struct{})
		readers := 0
		for id := range nodes {
			for k := range time.Duration(4) {
				readers++
				go func() {
					defer func() { done <- struct{}{} }()
					time.Sleep(k * 7 * time.Millisecond)
					for ctx.Err() == nil {
						if h, err := nodes[id].Acquire(ctx, "doc", quorumlock.Shared()); err == nil {
							time.Sleep(30 * time.Millisecond)
							if err := h.Release(context.WithoutCancel(ctx)); err != nil {
								t.Error(err)
							}
						}
					}
				}()
			}
		}
		simtest.Elapse(100 * time.Millisecond)
		for range 50 {
			started := time.Now()
			h, err := nodes[3].Acquire(simtest.Soon(t), "doc")
			require.NoError(t, err)
			require.LessOrEqual(t, time.Since(started), 60*time.Millisecond, "the readers that were there, and no others")
			require.NoError(t, h.Release(simtest.Soon(t)))
			simtest.Elapse(5 * time.Millisecond)
		}
		cancel()
		for range readers {
			<-done
		}
		simtest.Settled(t, nodes)
	})
}

// dice returns a source that a failed test can be repeated with.
func dice(t *testing.T) *rand.Rand {
	return testenv.Rand(t, 7)
}
