package scenarios

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/sessions"
)

// The tests of this file are kinds of failures that users of other lock systems
// reported; the reports that stand for a kind are named at each.

// A waiter whose session can no longer be trusted at the moment of its grant is not
// granted, although the cluster has not ended the session and no timer has run.
//
// In etcd-io/etcd#11456, #11457 and #16221, a waiter whose lease had expired during the wait still acquired the lock.
func TestExpiredWaiterIsNotGranted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := simtest.NewLog(1, 5)
		var slept atomic.Int64 // for how long the waiter's machine was suspended
		nodes := make(map[uint64]*quorumlock.Node)
		for _, id := range s.IDs() {
			o := s.Options(id)
			if awake := probe.LeaseClock(o); id == 2 {
				probe.SetLeaseClock(&o, func() time.Duration { return awake() + time.Duration(slept.Load()) })
			}
			nodes[id] = s.Open(t, o)
			defer nodes[id].Close()
		}
		ctx := simtest.Soon(t)
		held, err := nodes[1].Acquire(ctx, "job")
		require.NoError(t, err)
		require.NoError(t, nodes[2].Ready(ctx))
		result := make(chan error, 1)
		go func() {
			_, err := nodes[2].Acquire(ctx, "job")
			result <- err
		}()
		simtest.AwaitWaiters(t, nodes[3], "job", 1)

		slept.Store(int64(quorumlock.DefaultSessionTTL))
		start := time.Now()
		require.NoError(t, held.Release(ctx))
		require.ErrorIs(t, <-result, quorumlock.ErrSessionExpired)
		next, err := nodes[3].Acquire(ctx, "job")
		require.NoError(t, err)
		require.Less(t, time.Since(start), time.Second, "its session is closed, so nobody waits for it")
		require.NoError(t, next.Release(ctx))
		simtest.Settled(t, nodes)
	})
}

// A waiter whose session is dead learns it by its own clock, while the holder goes
// on holding.
//
// In etcd-io/etcd#19597 and #22387, a waiter whose session had ended kept waiting behind the holder.
func TestDeadSessionsWaiterIsTold(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		held, err := nodes[1].Acquire(ctx, "job")
		require.NoError(t, err)
		result := make(chan error, 1)
		go func() {
			_, err := nodes[2].Acquire(ctx, "job")
			result <- err
		}()
		simtest.AwaitWaiters(t, nodes[3], "job", 1)
		start := time.Now()
		s.Cut(2)
		err = <-result
		require.ErrorIs(t, err, quorumlock.ErrSessionExpired)
		require.NotErrorIs(t, err, context.DeadlineExceeded)
		require.LessOrEqual(t, time.Since(start), sessions.Trust(quorumlock.DefaultSessionTTL), "as soon as its session is not to be trusted")
		require.NoError(t, held.Err())
		_, err = nodes[3].TryAcquire(ctx, "job")
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		simtest.AwaitWaiters(t, nodes[3], "job", 0)
		require.NoError(t, held.Err())
		s.Heal()
		require.NoError(t, held.Release(ctx))
		simtest.Settled(t, nodes)
	})
}

// A holder counts its trust from before it sent a renewal. Here a renewal is
// applied everywhere at once, but its own replica is slow to see it: if it counted
// from then, it would still trust its hold when the next is granted.
//
// delta-io/delta-rs#153 says that a holder must start its lease timer before its request. In occurrent#659 and
// lukas-krecan/ShedLock#132, #1502, expiry depended on clocks that disagreed.
func TestTrustCountsFromTheSending(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		held, err := nodes[5].Acquire(ctx, "job")
		require.NoError(t, err)
		granted := make(chan error, 1)
		go func() {
			_, err := nodes[2].Acquire(ctx, "job")
			granted <- errors.Join(err, held.Err())
		}()
		simtest.AwaitWaiters(t, nodes[3], "job", 1)
		renewals := func() (n int) {
			s.Mu.Lock()
			defer s.Mu.Unlock()
			for _, b := range s.Log {
				var e wire.Entry
				if wire.DecodeEntry(b, &e) == nil && e.Replica == 5 && e.Renewal > 0 {
					n++
				}
			}
			return n
		}
		s.Pause(5, true)
		for before := renewals(); renewals() == before; {
			simtest.Elapse(10 * time.Millisecond)
		}
		s.Mute(5, true) // its renewal is in the log, and nothing that comes after it
		simtest.Elapse(quorumlock.DefaultSessionTTL * 4 / 10)
		s.Pause(5, false)
		synctest.Wait()
		require.NoError(t, held.Err(), "seen just in time")
		s.Cut(5) // nor does it see that its session ends
		require.ErrorIs(t, <-granted, quorumlock.ErrLost, "granted to two at once")
		s.Heal()
	})
}

// A holder whose link is cut and healed again and again keeps its lock, as long as
// each cut is shorter than its trust.
//
// In cirello-io/dynamolock#14 and redisson/redisson#3194, renewals never resumed after an error or a reconnect. In
// redisson/redisson#5698, they paused for more than 30 s.
func TestRenewalsResumeAfterEachCut(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		held, err := nodes[3].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		rng := rand.New(rand.NewPCG(1, 1))
		for range 100 {
			s.Cut(3)
			simtest.Elapse(time.Duration(rng.Int64N(int64(quorumlock.DefaultSessionTTL / 3))))
			s.Heal()
			require.NoError(t, held.Err())
			simtest.Elapse(quorumlock.DefaultSessionTTL / 3)
			require.Greater(t, held.Remaining(), quorumlock.DefaultSessionTTL/3)
		}
		require.NoError(t, held.Validate(simtest.Soon(t)))
	})
}

// Every entry that was ever applied is applied again after the lock was taken anew:
// a release of an earlier hold ends nothing, an acquire takes nothing.
//
// In etcd-io/etcd#22082 and #22115, a retried unlock deleted a newer lock of the same session. In zk-ruby/zk#34 and
// zieckey/etcdsync#9, a caller could unlock a lock that it did not hold.
func TestStaleEntriesChangeNothing(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		for range 3 {
			for id := range nodes {
				h, err := nodes[id].Acquire(ctx, "job")
				require.NoError(t, err)
				require.NoError(t, h.Release(ctx))
			}
		}
		held, err := nodes[2].Acquire(ctx, "job")
		require.NoError(t, err)
		s.Alter(func() { s.Log = append(s.Log, s.Log...) })
		require.NoError(t, held.Validate(ctx))
		info, err := nodes[1].Describe(ctx, "job")
		require.NoError(t, err)
		require.Len(t, info.Holders, 1)
		require.Equal(t, held.Token(), info.Holders[0].Token)
		require.Equal(t, held.Token(), nodes[1].Status().Groups[0].Token)
		require.NoError(t, held.Release(ctx))
		simtest.Settled(t, nodes)
		// What is free is not taken by them either, not even by the first few alone.
		s.Alter(func() { s.Log = append(s.Log, s.Log...) })
		s.Alter(func() { s.Log = append(s.Log, s.Log[:12]...) })
		synctest.Wait()
		simtest.Settled(t, nodes)
		require.Equal(t, held.Token(), nodes[1].Status().Groups[0].Token)
	})
}

// However an acquire ends without a hold, it leaves no waiter and takes nothing.
//
// In etcd-io/etcd#9715, #21128 and redisson/redisson#5019, a wait that failed left its entry in the queue. In
// vitessio/vitess#8309, a wait that timed out returned no error. In bsm/redislock#79, #84 and go-redsync/redsync#83,
// #84, #164, the error did not show whether the caller's ctx had ended.
func TestEveryErrorExitLeavesNothing(t *testing.T) {
	type world struct {
		s      *simtest.Sim
		nodes  map[uint64]*quorumlock.Node
		cancel context.CancelFunc  // of the acquire's ctx
		own    *quorumlock.Session // that waits
	}
	for _, exit := range []struct {
		name string
		opts []quorumlock.AcquireOption
		over time.Duration // of the acquire's ctx, if it ends by itself
		end  func(t *testing.T, w world)
		want []error
	}{
		{name: "ctx cancelled", end: func(_ *testing.T, w world) { w.cancel() },
			want: []error{quorumlock.ErrHeld, context.Canceled}},
		{name: "ctx over", over: time.Second, end: func(*testing.T, world) {},
			want: []error{quorumlock.ErrHeld, context.DeadlineExceeded}},
		{name: "ctx over while cut off", over: time.Second, end: func(_ *testing.T, w world) {
			w.s.Cut(2)
			simtest.Elapse(2 * time.Second)
			w.s.Heal()
		}, want: []error{quorumlock.ErrHeld, context.DeadlineExceeded}},
		{name: "line full", opts: []quorumlock.AcquireOption{quorumlock.MaxQueue(0)}, end: func(*testing.T, world) {},
			want: []error{quorumlock.ErrQueueFull}},
		{name: "session closed", end: func(t *testing.T, w world) { require.NoError(t, w.own.Close(simtest.Soon(t))) },
			want: []error{quorumlock.ErrSessionClosed}},
		{name: "session lost", end: func(_ *testing.T, w world) {
			w.s.Cut(2)
			simtest.Elapse(quorumlock.DefaultSessionTTL)
			w.s.Heal()
		}, want: []error{quorumlock.ErrSessionExpired}},
		{name: "node shut down", end: func(t *testing.T, w world) { require.NoError(t, w.nodes[2].Shutdown(simtest.Soon(t))) },
			want: []error{quorumlock.ErrClosed}},
		{name: "node closed and opened again", end: func(t *testing.T, w world) {
			require.NoError(t, w.nodes[2].Close())
			w.nodes[2] = w.s.Open(t, w.s.Options(2))
		}, want: []error{quorumlock.ErrClosed}},
	} {
		t.Run(exit.name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
				held, err := nodes[1].Acquire(simtest.Soon(t), "job")
				require.NoError(t, err)
				own, err := nodes[2].OpenSession(simtest.Soon(t))
				require.NoError(t, err)
				ctx, cancel := context.WithTimeout(t.Context(), cmp.Or(exit.over, time.Minute))
				defer cancel()
				result := make(chan error, 1)
				go func() {
					_, err := own.Acquire(ctx, "job", exit.opts...)
					result <- err
				}()
				synctest.Wait()
				exit.end(t, world{s, nodes, cancel, own})
				err = <-result
				for _, want := range exit.want {
					require.ErrorIs(t, err, want)
				}
				if ctx.Err() == nil {
					require.NotErrorIs(t, err, context.Canceled, "whatever contexts ended inside")
					require.NotErrorIs(t, err, context.DeadlineExceeded)
				}
				simtest.Elapse(time.Second)
				simtest.AwaitWaiters(t, nodes[3], "job", 0)
				require.NoError(t, held.Release(simtest.Soon(t)))
				token := nodes[1].Status().Groups[0].Token
				simtest.Elapse(quorumlock.DefaultSessionTTL)
				require.Equal(t, token, nodes[1].Status().Groups[0].Token, "granted to nobody")
				others := maps.Clone(nodes)
				delete(others, 2) // it may be closed
				simtest.Settled(t, others)
			})
		})
	}
}

// After each change of leader every replica can take the lock.
//
// In redisson/redisson#3712, #4706 and #4822, only one node could lock after a failover.
func TestEveryReplicaAcquiresAfterALeaderChange(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		for range 10 {
			s.MoveLeader()
			simtest.GoesOn(t, nodes)
		}
	})
}

// Waiters that go or whose sessions are killed, at random and while the lock goes from
// hand to hand, neither stop the line nor change the order of those who stay.
//
// In redisson/redisson#1104, #2099, #2278, #2883 and #3730, the timeouts of dead waiters stalled a fair lock, so
// nobody acquired it.
func TestSurvivorsAreGrantedInOrder(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		const waiters = 200
		held, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		rng := rand.New(rand.NewPCG(1, 1))
		var order []int // guarded by the lock itself
		var wg sync.WaitGroup
		gone := 0
		for i := range waiters {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			own, err := nodes[uint64(i%5+1)].OpenSession(simtest.Soon(t))
			require.NoError(t, err)
			// Some before the first release, some while it goes on.
			switch after := time.Duration(rng.IntN(1000)) * time.Millisecond; rng.IntN(4) {
			case 0:
				gone++
				time.AfterFunc(after, cancel)
			case 1:
				gone++
				time.AfterFunc(after, func() {
					_ = nodes[1].Admin().ForceClose(t.Context(), own.ID(), quorumlock.Audit{By: "ops", Reason: "killed"})
				})
			}
			wg.Go(func() {
				h, err := own.Acquire(ctx, "job")
				if err != nil {
					return
				}
				order = append(order, i)
				time.Sleep(10 * time.Millisecond)
				if err := h.Release(t.Context()); err != nil && !errors.Is(err, quorumlock.ErrRevoked) {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		simtest.Elapse(200 * time.Millisecond)
		start := time.Now()
		require.NoError(t, held.Release(simtest.Soon(t)))
		wg.Wait()
		require.LessOrEqual(t, time.Since(start), time.Duration(len(order)+1)*10*time.Millisecond, "those who are gone take no time")
		require.IsIncreasing(t, order)
		require.GreaterOrEqual(t, len(order), waiters-gone)
		require.Less(t, len(order), waiters)
		simtest.Settled(t, nodes)
	})
}

// With a thousand waiters a release grants to one of them, in one log entry.
//
// In hashicorp/consul#7523 and Seagate/cortx-hare#10, each release woke all waiters.
func TestOneReleaseIsOneGrant(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		held, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		granted := make(chan *quorumlock.Hold, 1000)
		var wg sync.WaitGroup
		for i := range 1000 {
			wg.Go(func() {
				if h, err := nodes[uint64(i%5+1)].Acquire(ctx, "job"); err == nil {
					granted <- h
				}
			})
		}
		synctest.Wait()
		simtest.AwaitWaiters(t, nodes[1], "job", 1000)
		s.Mu.Lock()
		before := len(s.Log)
		s.Mu.Unlock()
		require.NoError(t, held.Release(ctx))
		synctest.Wait()
		s.Mu.Lock()
		require.Equal(t, before+1, len(s.Log))
		s.Mu.Unlock()
		require.Len(t, granted, 1)
		cancel()
		wg.Wait()
		require.NoError(t, (<-granted).Release(simtest.Soon(t)))
		simtest.Settled(t, nodes)
	})
}

// A node that was closed sends nothing any more, whatever it held.
//
// In etcd-io/etcd#17470, a leaked goroutine kept renewing a lease after its client had exited.
func TestClosedNodeIsSilent(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		_, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		require.NoError(t, nodes[1].Close())
		s.Mu.Lock()
		before := len(s.Log)
		s.Mu.Unlock()
		next, err := nodes[2].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		require.NoError(t, next.Err())
		s.Mu.Lock()
		defer s.Mu.Unlock()
		for _, b := range s.Log[before:] {
			var e wire.Entry
			require.NoError(t, wire.DecodeEntry(b, &e))
			require.NotEqual(t, uint64(1), e.Replica, fmt.Sprintf("%+v", e))
		}
	})
}

// A call that was made without a majority and whose caller has gone takes nothing
// when the majority is back, not even for a moment.
//
// In etcd-io/etcd#18082, a call blocked in its cleanup while the servers were down.
func TestThoseWhoHaveGoneAreGrantedNothing(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		for _, n := range nodes {
			h, err := n.Acquire(simtest.Soon(t), "warm")
			require.NoError(t, err)
			require.NoError(t, h.Release(simtest.Soon(t)))
		}
		simtest.Settled(t, nodes)
		token := nodes[1].Status().Groups[0].Token
		s.Cut(3, 4, 5)
		var wg sync.WaitGroup
		for _, n := range nodes {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				_, err := n.Acquire(ctx, "job")
				if !errors.Is(err, quorumlock.ErrNoQuorum) {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		s.Heal()
		simtest.Settled(t, nodes)
		require.Equal(t, token, nodes[1].Status().Groups[0].Token)
	})
}
