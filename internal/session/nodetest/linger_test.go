package session_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// appliedBy returns how many entries a replica has applied, once it has all that there are.
func appliedBy(n *quorumlock.Node) uint64 {
	synctest.Wait()
	return n.Status().Groups[0].Applied
}

// A lock that lingers is granted again without the log, and goes to another process as soon as that asks.
func TestLingerGrantsFromMemory(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		linger := quorumlock.Linger(time.Minute)
		h := simtest.Acquired(t, nodes[1], "job", linger)
		last, before := h.Token(), appliedBy(nodes[1])
		require.NoError(t, h.Release(simtest.Soon(t)))
		for range 10 {
			h := simtest.Acquired(t, nodes[1], "job", linger)
			require.Greater(t, h.Token(), last)
			last = h.Token()
			require.NoError(t, h.Validate(simtest.Soon(t)))
			require.NoError(t, h.Release(simtest.Soon(t)))
			require.NoError(t, h.Release(simtest.Soon(t)), "again")
			require.ErrorIs(t, h.Err(), quorumlock.ErrNotHeld)
			<-h.Done()
		}
		require.Equal(t, before, appliedBy(nodes[1]), "the log was not asked")
		info, err := nodes[3].Describe(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.True(t, info.Holders[0].Lingers)

		other, err := nodes[2].TryAcquire(simtest.Soon(t), "job")
		require.NoError(t, err, "a try of a lock that lies idle gets it")
		require.Greater(t, other.Token(), last)
		require.NoError(t, other.Release(simtest.Soon(t)))
		simtest.Settled(t, nodes)
	})
}

// Whoever tries to have a lock that is in use is told so, with the holder and its token.
func TestLingerInUse(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		linger := quorumlock.Linger(time.Minute)
		require.NoError(t, simtest.Acquired(t, nodes[1], "job", linger).Release(simtest.Soon(t)))
		h := simtest.Acquired(t, nodes[1], "job", linger)
		_, err := nodes[2].TryAcquire(simtest.Soon(t), "job")
		var held *quorumlock.HeldError
		require.ErrorAs(t, err, &held)
		require.Len(t, held.Holders, 1)
		require.Equal(t, h.Token(), held.Holders[0].Token)
		require.Equal(t, h.Session().ID(), held.Holders[0].Session)
		require.NoError(t, h.Err())
		require.NoError(t, h.Release(simtest.Soon(t)))
		simtest.Settled(t, nodes) // it does not linger any more
	})
}

// Whoever waits is served before any later grant in the process that keeps the lock.
func TestLingerServesWaitersFirst(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		linger := quorumlock.Linger(time.Minute)
		require.NoError(t, simtest.Acquired(t, nodes[1], "job", linger).Release(simtest.Soon(t)))
		h := simtest.Acquired(t, nodes[1], "job", linger)
		waiting := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[2].Acquire(simtest.Soon(t), "job", linger) })
		simtest.AwaitWaiters(t, nodes[1], "job", 1)
		later := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[1].Acquire(simtest.Soon(t), "job", linger) })
		simtest.AwaitWaiters(t, nodes[1], "job", 2)
		require.NoError(t, h.Release(simtest.Soon(t)))
		first := <-waiting
		require.NoError(t, first.Err)
		require.Greater(t, first.Hold.Token(), h.Token())
		synctest.Wait()
		require.Empty(t, later)
		require.NoError(t, first.Hold.Release(simtest.Soon(t)))
		second := <-later
		require.NoError(t, second.Err)
		require.Greater(t, second.Hold.Token(), first.Hold.Token())
		require.NoError(t, second.Hold.Release(simtest.Soon(t)))
		simtest.Elapse(2 * time.Minute)
		simtest.Settled(t, nodes)
	})
}

// A try whose ctx ends before the process that keeps the lock has answered leaves nothing.
func TestLingerRecallGivenUp(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		keeper := uint64(1)
		if leader, _ := probe.Engine(nodes[1], 0).Leader(); leader == keeper {
			keeper = 2
		}
		asks := keeper%5 + 1
		require.NoError(t, simtest.Acquired(t, nodes[keeper], "job", quorumlock.Linger(time.Minute)).Release(simtest.Soon(t)))
		s.Cut(keeper)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := nodes[asks].TryAcquire(ctx, "job")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		info, err := nodes[asks].Describe(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.Empty(t, info.Waiters)
		s.Heal()
		simtest.Settled(t, nodes) // the recall was heard all the same
	})
}

// When its tokens are used up, the lock goes through the log, and tokens go on growing. They grow no
// faster than the microseconds do.
func TestLingerUsesUpItsTokens(t *testing.T) {
	testenv.SkipSlow(t)
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		linger := quorumlock.Linger(time.Minute)
		before, began := appliedBy(nodes[1]), time.Now()
		var first, last fencing.Token
		for i := range 3*wire.TokensPerCachedLock + 5 {
			h := simtest.Acquired(t, nodes[1], "job", linger)
			require.Greater(t, h.Token(), last)
			if last = h.Token(); i == 0 {
				first = last
			}
			require.NoError(t, h.Release(simtest.Soon(t)))
		}
		require.Less(t, appliedBy(nodes[1])-before, uint64(200), "few of them went through the log")
		require.Less(t, int64(last-first), time.Since(began).Microseconds())
		other, err := nodes[2].TryAcquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.Greater(t, other.Token(), last)
	})
}

// An operator takes a lock from its holder, or from a process that keeps it idle, by the token
// that Describe shows or that the holder has.
func TestLingerForced(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		linger := quorumlock.Linger(time.Minute)
		why := quorumlock.Audit{By: "ops", Reason: "test"}
		force := func(token fencing.Token) {
			t.Helper()
			require.NoError(t, nodes[3].Admin().ForceRelease(simtest.Soon(t), "job", token, why))
			synctest.Wait()
		}
		h := simtest.Acquired(t, nodes[1], "job", linger)
		first := h.Token()
		require.NoError(t, h.Release(simtest.Soon(t)))
		force(first)
		simtest.Settled(t, nodes)

		require.NoError(t, simtest.Acquired(t, nodes[1], "job", linger).Release(simtest.Soon(t)))
		h = simtest.Acquired(t, nodes[1], "job", linger)
		force(h.Token())
		require.ErrorIs(t, h.Err(), quorumlock.ErrRevoked)
		var lost *quorumlock.LostError
		require.ErrorAs(t, h.Release(simtest.Soon(t)), &lost)
		require.Equal(t, h.Token(), lost.Token)
		simtest.Settled(t, nodes)
		next := simtest.Acquired(t, nodes[2], "job")
		require.Greater(t, next.Token(), h.Token())
	})
}

// A process that can no longer be sure of its session grants nothing from memory, and its holder knows
// before anybody else is granted the lock.
func TestLingerExpires(t *testing.T) {
	for _, inUse := range []bool{false, true} {
		t.Run(fmt.Sprint("in use ", inUse), func(t *testing.T) {
			simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
				keeper := uint64(1)
				if leader, _ := probe.Engine(nodes[1], 0).Leader(); leader == keeper {
					keeper = 2
				}
				linger := quorumlock.Linger(time.Hour)
				require.NoError(t, simtest.Acquired(t, nodes[keeper], "job", linger).Release(simtest.Soon(t)))
				h := simtest.Acquired(t, nodes[keeper], "job", linger)
				if !inUse {
					require.NoError(t, h.Release(simtest.Soon(t)))
				}
				s.Cut(keeper)
				waiting := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[keeper%5+1].Acquire(simtest.Soon(t), "job") })
				got := <-waiting
				require.NoError(t, got.Err)
				require.Greater(t, got.Hold.Token(), h.Token())
				if inUse {
					require.ErrorIs(t, h.Err(), quorumlock.ErrSessionExpired)
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				_, err := nodes[keeper].Acquire(ctx, "job", linger)
				require.Error(t, err)
				s.Heal()
				require.NoError(t, got.Hold.Release(simtest.Soon(t)))
				simtest.Settled(t, nodes)
			})
		})
	}
}

// A lock that nobody asks for again is given back in time, and so is one whose session or process ends.
func TestLingerEnds(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		held := func() bool {
			info, err := nodes[2].Describe(simtest.Soon(t), "job")
			require.NoError(t, err)
			return len(info.Holders) > 0
		}
		const d = 8 * time.Second
		require.NoError(t, simtest.Acquired(t, nodes[1], "job", quorumlock.Linger(d)).Release(simtest.Soon(t)))
		for range 8 { // each use begins it anew
			simtest.Elapse(d / 2)
			require.True(t, held())
			require.NoError(t, simtest.Acquired(t, nodes[1], "job", quorumlock.Linger(d)).Release(simtest.Soon(t)))
		}
		simtest.Elapse(d / 2)
		require.True(t, held())
		simtest.Elapse(d/2 + 100*time.Millisecond)
		require.False(t, held())

		s, err := nodes[1].OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		h, err := s.Acquire(simtest.Soon(t), "job", quorumlock.Linger(d), quorumlock.LockDelay(time.Hour))
		require.NoError(t, err)
		require.NoError(t, h.Release(simtest.Soon(t)))
		require.NoError(t, s.Close(simtest.Soon(t)))
		require.False(t, held())

		require.NoError(t, simtest.Acquired(t, nodes[1], "job", quorumlock.Linger(time.Hour)).Release(simtest.Soon(t)))
		require.NoError(t, nodes[1].Shutdown(simtest.Soon(t)))
		require.False(t, held())
	})
}

// Only the session that keeps a lock is granted it from memory, on the same terms; any other call of its process
// goes through the log, and gets it at once if it lies idle.
func TestLingerOnOtherTerms(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		s, err := nodes[1].OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		last := fencing.Token(0)
		for i, acquire := range []func() (*quorumlock.Hold, error){
			func() (*quorumlock.Hold, error) {
				return nodes[1].TryAcquire(simtest.Soon(t), "job", quorumlock.Linger(time.Minute))
			},
			func() (*quorumlock.Hold, error) { return nodes[1].TryAcquire(simtest.Soon(t), "job") },
			func() (*quorumlock.Hold, error) {
				return nodes[1].TryAcquire(simtest.Soon(t), "job", quorumlock.Linger(time.Minute), quorumlock.Value("x"))
			},
			func() (*quorumlock.Hold, error) {
				return nodes[1].TryAcquire(simtest.Soon(t), "job", quorumlock.Linger(time.Minute), quorumlock.Value("y"))
			},
			func() (*quorumlock.Hold, error) {
				return s.TryAcquire(simtest.Soon(t), "job", quorumlock.Linger(time.Minute), quorumlock.Value("y"))
			},
			func() (*quorumlock.Hold, error) {
				return nodes[1].TryAcquireAll(simtest.Soon(t), []string{"job", "other"})
			},
			func() (*quorumlock.Hold, error) { return s.TryAcquire(simtest.Soon(t), "job", quorumlock.Shared()) },
		} {
			before := appliedBy(nodes[1])
			h, err := acquire()
			require.NoError(t, err, i)
			require.Greater(t, appliedBy(nodes[1]), before, i)
			require.Greater(t, h.TokenFor("job"), last, i)
			last = h.TokenFor("job")
			require.NoError(t, h.Release(simtest.Soon(t)))
		}
		simtest.Settled(t, nodes)
	})
}

// What changes a hold in the log names it there first, with its own token.
func TestLingerChanged(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		again := func() *quorumlock.Hold {
			require.NoError(t, simtest.Acquired(t, nodes[1], "job", quorumlock.Linger(time.Minute)).Release(simtest.Soon(t)))
			return simtest.Acquired(t, nodes[1], "job", quorumlock.Linger(time.Minute))
		}
		h := again()
		require.NoError(t, h.Downgrade(simtest.Soon(t)))
		reader := simtest.Acquired(t, nodes[2], "job", quorumlock.Shared())
		require.Equal(t, h.Token(), reader.Token())
		require.NoError(t, h.Release(simtest.Soon(t)))
		require.NoError(t, reader.Release(simtest.Soon(t)))

		h = again()
		require.NoError(t, h.SetValue(simtest.Soon(t), "new"))
		info, err := nodes[2].Describe(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.Equal(t, "new", info.Holders[0].Value)
		require.Equal(t, h.Token(), info.Holders[0].Token)
		require.NoError(t, h.Release(simtest.Soon(t)))

		h = again()
		s, err := nodes[2].OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		waiting := simtest.InBackground(func() (*quorumlock.Hold, error) { return s.Acquire(simtest.Soon(t), "job") })
		simtest.AwaitWaiters(t, nodes[1], "job", 1)
		require.NoError(t, h.HandOver(simtest.Soon(t), s.ID()))
		got := <-waiting
		require.NoError(t, got.Err)
		require.Greater(t, got.Hold.Token(), h.Token())
		require.NoError(t, got.Hold.Release(simtest.Soon(t)))

		h = again()
		asked := h.YieldRequests()
		require.NoError(t, nodes[3].Admin().RequestYield(simtest.Soon(t), "job", quorumlock.Audit{By: "ops", Reason: "test"}))
		require.Equal(t, "ops", (<-asked).By)
		require.NoError(t, h.Release(simtest.Soon(t)))
		simtest.Settled(t, nodes)
	})
}

// Do and contexts work as with any lock: they end with the hold, and the lock lingers on.
func TestLingerWithDo(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		linger := quorumlock.Linger(time.Minute)
		var before uint64
		var last fencing.Token
		var contexts []context.Context
		for i := range 5 {
			err := nodes[1].Do(simtest.Soon(t), "job", func(ctx context.Context, token fencing.Token) error {
				require.Greater(t, token, last)
				last = token
				contexts = append(contexts, ctx)
				return ctx.Err()
			}, linger)
			require.NoError(t, err)
			require.Error(t, contexts[i].Err())
			if i == 0 {
				before = appliedBy(nodes[1])
			}
		}
		require.Equal(t, before, appliedBy(nodes[1]), "the log was not asked")
		s := nodes[1].Stats()
		require.Equal(t, 1, s.Lingering)
		require.Equal(t, 1, nodes[1].Status().Holds)
	})
}

// The first request of another process costs one entry more than a hand-off, and further ones cost no more.
func TestLingerCostsOneEntryMore(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		entries := func(opts ...quorumlock.AcquireOption) uint64 {
			require.NoError(t, simtest.Acquired(t, nodes[1], "job", opts...).Release(simtest.Soon(t)))
			before := appliedBy(nodes[2])
			require.NoError(t, simtest.Acquired(t, nodes[2], "job").Release(simtest.Soon(t)))
			return appliedBy(nodes[2]) - before
		}
		entries() // opens the sessions
		require.Equal(t, entries()+1, entries(quorumlock.Linger(time.Minute)))
	})
}

func TestLingerRefusesWhatItCannotPromise(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		for what, opts := range map[string][]quorumlock.AcquireOption{
			"too short": {quorumlock.Linger(time.Millisecond)}, "negative": {quorumlock.Linger(-time.Second)},
			"shared": {quorumlock.Linger(time.Minute), quorumlock.Shared()}, "counted": {quorumlock.Linger(time.Minute), quorumlock.Limit(3)},
			"max hold": {quorumlock.Linger(time.Minute), quorumlock.MaxHold(time.Minute)}, "min hold": {quorumlock.Linger(time.Minute), quorumlock.MinHold(time.Minute)},
		} {
			_, err := nodes[1].Acquire(simtest.Soon(t), "job", opts...)
			require.ErrorIs(t, err, &quorumlock.InvalidError{What: "Linger"}, what)
		}
		_, err := nodes[1].AcquireAll(simtest.Soon(t), []string{"a", "b"}, quorumlock.Linger(time.Minute))
		require.ErrorIs(t, err, &quorumlock.InvalidError{What: "Linger"})
	})
}

// A process keeps no more locks than it may: those that have been idle for longest go.
func TestLingerIsBounded(t *testing.T) {
	testenv.SkipSlow(t)
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		const over = 10
		linger := quorumlock.Linger(time.Hour)
		for from := 0; from < session.MaxCachedLocks+over; from += 1000 {
			var all sync.WaitGroup
			for i := from; i < min(from+1000, session.MaxCachedLocks+over); i++ {
				all.Go(func() {
					h, err := nodes[1].Acquire(simtest.Soon(t), fmt.Sprint("job ", i), linger)
					if err == nil {
						err = h.Release(simtest.Soon(t))
					}
					if err != nil {
						t.Error(err)
					}
				})
			}
			all.Wait()
		}
		synctest.Wait()
		s := nodes[1].Stats()
		require.Equal(t, session.MaxCachedLocks, s.Lingering)
		lingers := func(i int) bool {
			info, err := nodes[1].Describe(simtest.Soon(t), fmt.Sprint("job ", i))
			require.NoError(t, err)
			return len(info.Holders) == 1 && info.Holders[0].Lingers
		}
		require.True(t, lingers(session.MaxCachedLocks+over-1))
		left := 0
		for i := range 1000 {
			if !lingers(i) {
				left++
			}
		}
		require.Equal(t, over, left, "of the first ones")
	})
}

// Many goroutines of two processes contend for few names. What they count is guarded by nothing else, so the race
// detector would see two holders.
func TestLingerContended(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		linger := quorumlock.Linger(time.Second)
		var counts [3]struct {
			n    int
			last fencing.Token
		}
		rounds := 400
		var all sync.WaitGroup
		for k := range 6 {
			all.Go(func() {
				n := nodes[uint64(1+k%2)]
				for i := range rounds {
					if k > 1 && i%8 == 0 {
						time.Sleep(time.Duration(1+(i*k)%7) * 10 * time.Millisecond)
					}
					c := &counts[(i/20+k)%3]
					h, err := n.Acquire(context.Background(), fmt.Sprint("job ", (i/20+k)%3), linger)
					if err != nil {
						t.Error(err)
						return
					}
					if h.Token() <= c.last {
						t.Errorf("token %v after %v", h.Token(), c.last)
					}
					c.n++
					c.last = h.Token()
					if i%5 == 0 {
						ctx, cancel := h.Context(context.Background())
						if ctx.Err() != nil {
							t.Error(context.Cause(ctx))
						}
						cancel()
					}
					if err := h.Release(context.Background()); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
		require.Equal(t, 6*rounds, counts[0].n+counts[1].n+counts[2].n)
		simtest.Elapse(2 * time.Second)
		simtest.Settled(t, nodes)
	})
}

func TestLingerServesAWaiterFromASnapshot(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		require.NoError(t, simtest.Acquired(t, nodes[4], "idle", quorumlock.Linger(time.Minute)).Release(simtest.Soon(t)))
		s.Pause(4, true)
		waiter := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[1].Acquire(simtest.Soon(t), "idle") })
		simtest.AwaitWaiters(t, nodes[1], "idle", 1)
		s.CatchUp(4)
		caughtUp := time.Now()
		require.NoError(t, (<-waiter).Err)
		require.Less(t, time.Since(caughtUp), time.Second)
	})
}

// A snapshot may have the end of a hold that came from memory and was named in the log since.
func TestLingerSettledUnderASnapshot(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		again := func(name string) *quorumlock.Hold {
			require.NoError(t, simtest.Acquired(t, nodes[4], name, quorumlock.Linger(time.Minute)).Release(simtest.Soon(t)))
			h := simtest.Acquired(t, nodes[4], name, quorumlock.Linger(time.Minute))
			require.NoError(t, h.SetValue(simtest.Soon(t), "in use"))
			return h
		}
		forced, released := again("forced"), again("released")
		require.NoError(t, simtest.Acquired(t, nodes[4], "idle", quorumlock.Linger(time.Minute)).Release(simtest.Soon(t)))
		s.Pause(4, true)
		require.NoError(t, nodes[1].Admin().ForceRelease(simtest.Soon(t), "forced", forced.Token(), quorumlock.Audit{By: "ops", Reason: "unseen"}))
		release := make(chan error, 1)
		go func() { release <- released.Release(simtest.Soon(t)) }()
		idle := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[4].TryAcquire(simtest.Soon(t), "idle") })
		simtest.Elapse(time.Second)
		s.CatchUp(4)
		synctest.Wait()
		require.ErrorIs(t, forced.Err(), quorumlock.ErrRevoked)
		require.Len(t, release, 1)
		require.NoError(t, <-release)
		got := <-idle
		require.NoError(t, got.Err)
		require.NoError(t, got.Hold.Release(simtest.Soon(t)))
		simtest.Settled(t, nodes)
	})
}

// A snapshot may have the end of a hold that lingered here, and the next hold of the same name in another
// session of this process. Whichever of the two is looked at first, nothing of the former one goes on.
func TestLingerBetweenSessionsUnderASnapshot(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		linger := quorumlock.Linger(time.Minute)
		var of [2]*quorumlock.Session
		for i := range of {
			var err error
			of[i], err = nodes[4].OpenSession(simtest.Soon(t))
			require.NoError(t, err)
		}
		type passing struct {
			name    string
			from    int // to the other session
			idle    bool
			former  *quorumlock.Hold
			waiting <-chan simtest.Outcome
		}
		var all []*passing
		for k := range 4 { // in both directions, as the sessions are looked at in any order
			p := &passing{name: fmt.Sprint("job ", k), from: k % 2, idle: k < 2}
			for range 2 {
				h, err := of[p.from].Acquire(simtest.Soon(t), p.name, linger)
				require.NoError(t, err)
				if p.former == nil {
					require.NoError(t, h.Release(simtest.Soon(t)))
				}
				p.former = h
			}
			all = append(all, p)
		}
		s.Pause(4, true)
		for _, p := range all {
			p.waiting = simtest.InBackground(func() (*quorumlock.Hold, error) { return of[1-p.from].Acquire(simtest.Soon(t), p.name, linger) })
			if p.idle {
				require.NoError(t, p.former.Release(simtest.Soon(t)), "the recall was not heard")
			}
			require.NoError(t, nodes[1].Admin().ForceRelease(simtest.Soon(t), p.name, p.former.Token(), quorumlock.Audit{By: "ops", Reason: "unseen"}))
		}
		s.CatchUp(4)
		for _, p := range all {
			got := <-p.waiting
			require.NoError(t, got.Err)
			if !p.idle {
				require.ErrorIs(t, p.former.Err(), quorumlock.ErrRevoked, p.name)
			}
			require.NoError(t, got.Hold.Release(simtest.Soon(t)))
			other := simtest.Acquired(t, nodes[1], p.name)
			_, err := of[p.from].TryAcquire(simtest.Soon(t), p.name, linger)
			require.ErrorIs(t, err, quorumlock.ErrHeld, p.name)
			require.NoError(t, other.Release(simtest.Soon(t)))
		}
		simtest.Settled(t, nodes)
	})
}

// A change of a hold that is released while the change begins does not reach the next hold.
func TestLingerChangeOfAFormerHold(t *testing.T) {
	var atLook atomic.Pointer[func()]
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) {
		trust := probe.LeaseClock(*o)
		probe.SetLeaseClock(o, func() time.Duration {
			if f := atLook.Swap(nil); f != nil {
				(*f)()
			}
			return trust()
		})
	}, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		former := simtest.Acquired(t, nodes[1], "job", quorumlock.Linger(time.Minute))
		var h *quorumlock.Hold
		between := func() {
			require.NoError(t, former.Release(simtest.Soon(t)))
			h = simtest.Acquired(t, nodes[1], "job", quorumlock.Linger(time.Minute))
			_, err := nodes[2].TryAcquire(simtest.Soon(t), "job")
			require.ErrorIs(t, err, quorumlock.ErrHeld)
		}
		synctest.Wait() // so that Downgrade is the next to read the clock
		atLook.Store(&between)
		require.ErrorIs(t, former.Downgrade(simtest.Soon(t)), quorumlock.ErrNotHeld)
		require.NotNil(t, h)
		_, err := nodes[2].TryAcquire(simtest.Soon(t), "job", quorumlock.Shared())
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		require.NoError(t, h.Release(simtest.Soon(t)))
		simtest.Settled(t, nodes)
	})
}
