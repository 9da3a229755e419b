package session_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

func TestSessionEndFreesAllItsLocks(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		s, err := nodes[1].OpenSession(ctx, quorumlock.Owner("worker"), quorumlock.TTL(6*time.Second))
		require.NoError(t, err)
		require.Equal(t, "worker", s.Owner())
		var holds []*quorumlock.Hold
		var wg sync.WaitGroup
		for _, name := range []string{"a", "b", "c"} {
			h, err := s.Acquire(ctx, name)
			require.NoError(t, err)
			holds = append(holds, h)
			wg.Go(func() {
				h, err := nodes[2].Acquire(ctx, name)
				require.NoError(t, err)
				require.NoError(t, h.Release(ctx))
			})
		}
		synctest.Wait()
		require.NoError(t, s.Close(ctx))
		require.NoError(t, s.Close(ctx), "closing again does no harm")
		wg.Wait()
		for _, h := range holds {
			require.ErrorIs(t, h.Err(), quorumlock.ErrLost)
			require.ErrorIs(t, h.Err(), quorumlock.ErrSessionClosed)
			require.Zero(t, h.Remaining())
		}
		_, err = s.Acquire(ctx, "a")
		require.ErrorIs(t, err, quorumlock.ErrSessionClosed)
	})
}

// Goroutines that share a session exclude each other, and a session's try of a lock that it holds is refused.
//
// In etcd-io/etcd#11364 and #11391, two goroutines of one session both got the lock. In redisson/redisson#6878,
// ownership by thread did not fit coroutines. In hashicorp/consul#855, acquiring a lock that the caller still held
// blocked.
func TestTwoGoroutinesOfOneSessionExcludeEachOther(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		inside := 0
		var wg sync.WaitGroup
		for range 20 {
			wg.Go(func() {
				h, err := nodes[1].Acquire(ctx, "job")
				require.NoError(t, err)
				inside++
				require.Equal(t, 1, inside)
				_, err = h.Session().TryAcquire(ctx, "job")
				var held *quorumlock.HeldError
				require.ErrorAs(t, err, &held, "not blocked, and not granted twice")
				require.Equal(t, h.Session().ID(), held.Holders[0].Session)
				simtest.Elapse(time.Millisecond)
				inside--
				require.NoError(t, h.Release(ctx))
			})
		}
		wg.Wait()
	})
}

func TestOwnSessionIsOpenedAgainAfterItWasLost(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		for range testenv.Sized(t, 100, 5) {
			h, err := nodes[1].Acquire(ctx, "job")
			require.NoError(t, err)
			s.Cut(1)
			<-h.Done()
			require.ErrorIs(t, h.Err(), quorumlock.ErrNoQuorum, "it was not heard that the cluster ended it")
			require.ErrorIs(t, h.Err(), quorumlock.ErrSessionExpired)
			s.Heal()
			ctx = simtest.Soon(t)
		}
	})
}

func TestSessionIsRenewedForAsLongAsItTakes(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		before := s.Length()
		seconds := testenv.Sized(t, 3600, 120)
		simtest.Elapse(time.Duration(seconds) * time.Second)
		require.NoError(t, h.Err())
		require.NoError(t, h.Validate(simtest.Soon(t)))
		require.Greater(t, h.Remaining(), quorumlock.DefaultSessionTTL/3)
		renewals := s.Length() - before
		require.Less(t, renewals, seconds/2, "one renewal in a quarter of the TTL")
		require.NoError(t, h.Release(simtest.Soon(t)))
	})
}

func TestShortestTTLSetsThePace(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		long, err := nodes[1].OpenSession(simtest.Soon(t), quorumlock.TTL(time.Hour))
		require.NoError(t, err)
		simtest.Elapse(time.Minute)
		short, err := nodes[1].OpenSession(simtest.Soon(t), quorumlock.TTL(5*time.Second))
		require.NoError(t, err)
		simtest.Elapse(time.Duration(testenv.Sized(t, 10, 1)) * time.Minute)
		require.NoError(t, short.Err())
		require.NoError(t, long.Err())
	})
}

func TestNothingIsRenewedWithoutSessions(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, _ map[uint64]*quorumlock.Node) {
		simtest.Elapse(2 * quorumlock.DefaultElectionTimeout) // the feature level is raised
		before := s.Length()
		simtest.Elapse(time.Duration(testenv.Sized(t, 60, 2)) * time.Minute)
		require.Equal(t, before, s.Length(), "an idle cluster writes nothing")
	})
}

// A change of the Raft leader costs no session.
//
// In hashicorp/consul#912, a renewal failed during an election, and the session was dropped.
func TestLeaderChangeLosesNoSession(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		for range 50 {
			s.MoveLeader()
			simtest.Elapse(700 * time.Millisecond)
		}
		require.NoError(t, h.Err())
		// Elections that last for longer than a renewal's period: while nobody leads each
		// try fails at once, and the next is made all the same.
		for range 10 {
			s.Cut(3, 4, 5)
			simtest.Elapse(sessions.RenewEvery(quorumlock.DefaultSessionTTL) + time.Second)
			s.Heal()
			simtest.Elapse(quorumlock.DefaultElectionTimeout)
			require.Greater(t, h.Remaining(), quorumlock.DefaultSessionTTL/2)
		}
		require.NoError(t, h.Validate(simtest.Soon(t)))
	})
}

// A leader that has applied nothing for five TTLs expires no session that was renewed meanwhile.
//
// In etcd-io/etcd#12528 and #15247, a leader that was stuck on its disk revoked leases that were still being renewed.
func TestStalledLeaderExpiresNobody(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		leader, _ := probe.Engine(nodes[1], 0).Leader()
		other := leader%5 + 1
		h, err := nodes[other].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		// The leader applies nothing for five TTLs, so it sees no renewal.
		s.Pause(leader, true)
		simtest.Elapse(5 * quorumlock.DefaultSessionTTL)
		s.Pause(leader, false)
		simtest.Elapse(time.Second)
		require.NoError(t, h.Err(), "expiry is conditional on the renewal it was judged by")
	})
}

// A restarted replica frees the holds of its former incarnation without waiting for the TTL.
//
// In hazelcast/hazelcast#15405, a lock stayed taken forever after its holder had restarted within the timeout.
func TestRestartFreesTheFormerIncarnationAtOnce(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		h, err := nodes[1].Acquire(ctx, "job")
		require.NoError(t, err)
		require.NoError(t, nodes[1].Close())
		require.ErrorIs(t, h.Err(), quorumlock.ErrClosed)
		_, err = nodes[2].TryAcquire(ctx, "job")
		require.ErrorIs(t, err, quorumlock.ErrHeld, "Close tells nobody")

		start := time.Now()
		nodes[1] = s.Open(t, s.Options(1))
		next, err := nodes[2].Acquire(ctx, "job")
		require.NoError(t, err)
		require.Less(t, time.Since(start), time.Second)
		require.Greater(t, next.Token(), h.Token())

		// And the process itself gets what its former life held.
		_, err = nodes[1].Acquire(ctx, "own")
		require.NoError(t, err)
		require.NoError(t, nodes[1].Close())
		nodes[1] = s.Open(t, s.Options(1))
		_, err = nodes[1].TryAcquire(ctx, "own")
		require.NoError(t, err)
	})
}

// An epoch that is past is that of a directory that was set back, or copied: the
// node says so and does not wait forever.
func TestFormerIncarnationIsToldSo(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		s.Alter(func() {
			s.Log = append(s.Log, wire.AppendEntry(nil, &wire.Entry{Replica: 1, Epoch: 9, Commands: []wire.Command{{Op: wire.Boot}}}))
		})
		_, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.ErrorIs(t, err, quorumlock.ErrDirectory)
		require.NoError(t, nodes[1].Close())
		nodes[1] = s.Open(t, s.Options(1)) // epoch 2
		require.ErrorIs(t, nodes[1].Ready(simtest.Soon(t)), quorumlock.ErrDirectory)
	})
}

func TestShutdownFreesAtOnceAndHandsOver(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		leader, _ := probe.Engine(nodes[1], 0).Leader()
		_, err := nodes[leader].Acquire(ctx, "job")
		require.NoError(t, err)
		var wg sync.WaitGroup
		start := time.Now()
		wg.Go(func() {
			_, err := nodes[leader%5+1].Acquire(ctx, "job")
			require.NoError(t, err)
			require.Less(t, time.Since(start), 100*time.Millisecond)
		})
		synctest.Wait()
		require.NoError(t, nodes[leader].Shutdown(ctx))
		wg.Wait()
		now, _ := probe.Engine(nodes[leader%5+1], 0).Leader()
		require.NotEqual(t, leader, now)
		_, err = nodes[leader].Acquire(ctx, "job")
		require.ErrorIs(t, err, quorumlock.ErrClosed)
	})
}

func TestShutdownWithoutQuorumClosesAllTheSame(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		_, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		s.Cut(1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err = nodes[1].Shutdown(ctx)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		require.ErrorIs(t, nodes[1].Status().Err, quorumlock.ErrClosed)
	})
}

// OnJeopardy warns once before a hold is lost, and says when. An outage that ends in time costs no hold.
//
// redisson/redisson#4698 asks for a callback when a renewal fails. In cirello-io/dynamolock#446, such a callback
// never ran.
func TestJeopardyIsToldBeforeTheLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := simtest.NewLog(1, 5)
		type event struct{ at, until time.Time }
		jeopardy := make(chan event, 10)
		nodes := make(map[uint64]*quorumlock.Node)
		for _, id := range s.IDs() {
			o := s.Options(id)
			o.OnJeopardy = func(_ *quorumlock.Session, until time.Time) { jeopardy <- event{time.Now(), until} }
			nodes[id] = s.Open(t, o)
			defer nodes[id].Close()
		}
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		s.Cut(1)
		<-h.Done()
		told := <-jeopardy
		require.True(t, told.at.Before(time.Now()))
		require.WithinDuration(t, time.Now(), told.until, 10*time.Millisecond)
		require.Empty(t, jeopardy)

		s.Heal()
		h, err = nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		s.Cut(1)
		simtest.Elapse(quorumlock.DefaultSessionTTL / 2)
		s.Heal()
		simtest.Elapse(time.Minute)
		require.NoError(t, h.Err(), "a trouble that passes costs nothing")
		require.Len(t, jeopardy, 1)
	})
}

// OnJeopardy blocks: renewals go on, there is no second call beside it, and what became due
// and has passed meanwhile is not told. What is still true is told next.
func TestJeopardyIsToldOneAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := simtest.NewLog(1, 5)
		called, gate := make(chan time.Time, 10), make(chan struct{})
		nodes := make(map[uint64]*quorumlock.Node)
		for _, id := range s.IDs() {
			o := s.Options(id)
			o.OnJeopardy = func(_ *quorumlock.Session, until time.Time) {
				called <- until
				<-gate
			}
			nodes[id] = s.Open(t, o)
			defer nodes[id].Close()
		}
		defer close(gate) // before Close, and after one
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		trouble := func() {
			before := nodes[1].Stats().LateRenewals
			s.Cut(1)
			for nodes[1].Stats().LateRenewals == before {
				simtest.Elapse(10 * time.Millisecond)
			}
			synctest.Wait()
		}
		for range 3 {
			trouble()
			s.Heal()
			simtest.Elapse(time.Minute)
			require.NoError(t, h.Err())
			require.Len(t, called, 1)
		}
		gate <- struct{}{}
		synctest.Wait()
		require.Len(t, called, 1, "the others have passed")
		trouble()
		require.Len(t, called, 2)
		s.Heal()
		simtest.Elapse(time.Minute)
		trouble()
		require.Len(t, called, 2)
		gate <- struct{}{}
		synctest.Wait()
		require.Len(t, called, 3, "this one has not")
		begun := time.Now()
		require.NoError(t, nodes[1].Close())
		require.Less(t, time.Since(begun), time.Second, "Close waits for none")
	})
}

// slowContext is a context of the program's own type that answers late once it is armed.
type slowContext struct {
	context.Context
	armed *atomic.Bool
	gate  chan struct{} // closed when it may answer at once
}

func (c slowContext) Value(key any) any {
	if c.armed.Load() {
		select {
		case <-c.gate:
		case <-time.After(10 * time.Second): // in the bubble
		}
	}
	return c.Context.Value(key)
}

// A context whose parent blocks ends as soon as any other of the hold does, also for who
// asks it for Err; and with n.mu held nobody waits for the parent.
func TestContextOfABlockedParent(t *testing.T) {
	simtest.RunWith(t, func(o *quorumlock.Options, asleep func() time.Duration) {
		awake := probe.LeaseClock(*o)
		probe.SetLeaseClock(o, func() time.Duration { return awake() + asleep() })
	}, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, sleep func(time.Duration)) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		released, err := nodes[1].Acquire(simtest.Soon(t), "released")
		require.NoError(t, err)
		var all, freed []context.Context
		parent := slowContext{t.Context(), new(atomic.Bool), make(chan struct{})}
		for range 5 {
			slow, _ := h.Context(parent)
			other, _ := h.Context(t.Context())
			all = append(all, slow, other)
			slow, _ = released.Context(parent)
			other, _ = released.Context(t.Context())
			freed = append(freed, slow, other)
		}
		parent.armed.Store(true)
		require.NoError(t, released.Release(t.Context()))
		begun := time.Now()
		for _, ctx := range freed {
			<-ctx.Done()
			require.ErrorIs(t, context.Cause(ctx), quorumlock.ErrNotHeld)
		}
		require.Zero(t, time.Since(begun))
		sleep(2 * quorumlock.DefaultSessionTTL)
		begun = time.Now()
		for _, ctx := range all {
			require.ErrorIs(t, ctx.Err(), context.Canceled)
			<-ctx.Done()
			require.ErrorIs(t, context.Cause(ctx), quorumlock.ErrLost)
		}
		nodes[1].Status()
		require.Zero(t, time.Since(begun))
		close(parent.gate)
		synctest.Wait()
	})
}

// TestAWokenHolderKnowsBeforeItsTimers moves the clock by which a holder judges
// its lease, and no other: as in a process that was stopped, no timer has run.
//
// In block/ftl#2044, a process lost its lease while a debugger paused it. In tikv/tikv#964, a lease was counted in
// timer ticks, which can run late.
func TestAWokenHolderKnowsBeforeItsTimers(t *testing.T) {
	simtest.RunWith(t, func(o *quorumlock.Options, asleep func() time.Duration) {
		awake := probe.LeaseClock(*o)
		probe.SetLeaseClock(o, func() time.Duration { return awake() + asleep() })
	}, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, sleep func(time.Duration)) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		ctx, cancel := h.Context(t.Context())
		defer cancel()
		require.NoError(t, ctx.Err())
		sleep(2 * quorumlock.DefaultSessionTTL)
		require.ErrorIs(t, ctx.Err(), context.Canceled)
		require.ErrorIs(t, context.Cause(ctx), quorumlock.ErrLost)
		require.ErrorIs(t, h.Err(), quorumlock.ErrLost)
		require.Zero(t, h.Remaining())
		select {
		case <-h.Done():
		default:
			t.Fatal("Done is open after Err was not nil")
		}
		_, err = nodes[1].Acquire(simtest.Soon(t), "other")
		require.NoError(t, err, "a new session takes the place of the lost one")
	})
}

// A manualClock fires timers only in Add. The mock's own Timer also fires those that are due, so two
// goroutines can fire the same one, and the second blocks with the mock's mutex held.
type manualClock struct{ *clock.Mock }

func (c manualClock) Timer(d time.Duration) *clock.Timer {
	fired := make(chan time.Time, 1)
	t := c.AfterFunc(d, func() { fired <- c.Now() })
	t.C = fired
	return t
}

// TestClockIsMovedByTheTest runs one node by a clock that stands still until the
// test moves it: nothing in the node's loops reads another.
func TestClockIsMovedByTheTest(t *testing.T) {
	// Add sleeps after each timer. In a bubble, that sleep lasts until the node has acted on the timer.
	synctest.Test(t, func(t *testing.T) {
		s := simtest.NewLog(1, 1)
		mock := clock.NewMock()
		o := s.Options(1)
		start := mock.Now()
		probe.InstallClock(&o, manualClock{mock}, func() time.Duration { return mock.Since(start) })
		n := s.Open(t, o)
		defer n.Close()
		synctest.Wait()
		mock.Add(session.MaxTokenAhead)
		h, err := n.Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		done := h.Done()
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		require.Equal(t, quorumlock.DefaultSessionTTL*7/10, h.Remaining())

		s.Cut(1)
		mock.Add(quorumlock.DefaultSessionTTL * 6 / 10)
		require.NoError(t, h.Err())
		require.Equal(t, quorumlock.DefaultSessionTTL/10, h.Remaining())
		mock.Add(quorumlock.DefaultSessionTTL / 10)
		select {
		case <-done:
		default:
			t.Fatal("Done is open after the lease")
		}
		require.ErrorIs(t, h.Err(), quorumlock.ErrLost)
	})
}

// A TTL below five election timeouts is refused.
//
// In awslabs/amazon-dynamodb-lock-client#29, a lease of one second was accepted, and then failed within minutes.
func TestTooShortTTL(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		_, err := nodes[1].OpenSession(simtest.Soon(t), quorumlock.TTL(time.Second))
		require.ErrorIs(t, err, quorumlock.ErrOptions)
		require.ErrorContains(t, err, "1s: must be at least 5 times the election timeout of 1s")
		_, err = nodes[1].OpenSession(simtest.Soon(t), quorumlock.Owner("\xff"))
		require.ErrorIs(t, err, quorumlock.ErrOptions)
	})
}

// Calls that find no session of the node's own open one between them, and another once that is closed.
func TestOwnSessionIsOpenedOnce(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		open := func() *quorumlock.Session {
			holds := simtest.HoldNumbered(t, nodes[1], "job/", 0, 10)
			for _, h := range holds {
				require.Same(t, holds[0].Session(), h.Session())
				require.NoError(t, h.Release(simtest.Soon(t)))
			}
			return holds[0].Session()
		}
		first := open()
		require.Same(t, first, open())
		require.Equal(t, 1, nodes[1].Status().Sessions)
		require.NoError(t, first.Close(simtest.Soon(t)))
		third := open()
		require.NotSame(t, first, third)
	})
}
