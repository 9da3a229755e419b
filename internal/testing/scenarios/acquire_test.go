package scenarios

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestBadCallsProposeNothing(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		synctest.Wait()
		before := s.Length()
		over, cancel := context.WithCancel(t.Context())
		cancel()
		n := nodes[1]
		var none context.Context // nil on purpose
		for _, name := range []string{"", strings.Repeat("x", 513), "\xff\xfe"} {
			_, err := n.Acquire(t.Context(), name)
			require.ErrorIs(t, err, simtest.Invalid("name"))
			_, err = n.TryAcquire(t.Context(), name)
			require.ErrorIs(t, err, simtest.Invalid("name"))
			_, err = n.Describe(t.Context(), name)
			require.ErrorIs(t, err, simtest.Invalid("name"))
		}
		for ctx, want := range map[context.Context]error{none: simtest.Invalid("ctx"), over: context.Canceled} {
			_, err := n.Acquire(ctx, "job")
			require.ErrorIs(t, err, want)
			_, err = n.TryAcquire(ctx, "job")
			require.ErrorIs(t, err, want)
			_, err = n.OpenSession(ctx)
			require.ErrorIs(t, err, want)
			_, err = n.Describe(ctx, "job")
			require.ErrorIs(t, err, want)
			_, err = simtest.ListOf(n, ctx, "")
			require.ErrorIs(t, err, want)
			require.ErrorIs(t, n.Ready(ctx), want)
		}
		synctest.Wait()
		require.Equal(t, before, s.Length())

		h, err := n.Acquire(simtest.Soon(t), strings.Repeat("x", 512))
		require.NoError(t, err)
		require.NoError(t, h.Release(simtest.Soon(t)))
	})
}

// A call that is refused, or whose wait times out, names the holder in a HeldError.
//
// go-redsync/redsync#32 asks for errors that tell a busy lock from a store that is down.
func TestHeldErrorTellsWhoHasIt(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)

		_, err = nodes[2].TryAcquire(simtest.Soon(t), "job")
		var held *quorumlock.HeldError
		require.ErrorAs(t, err, &held)
		require.Equal(t, h.Session().ID(), held.Holders[0].Session)
		require.Equal(t, "owner-1", held.Holders[0].Owner)
		require.Equal(t, h.Token(), held.Holders[0].Token)
		require.NotErrorIs(t, err, context.DeadlineExceeded)

		var wg sync.WaitGroup
		for ahead := range 3 {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				_, err := nodes[3].Acquire(ctx, "job")
				var held *quorumlock.HeldError
				require.ErrorAs(t, err, &held)
				require.ErrorIs(t, err, quorumlock.ErrHeld)
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.Equal(t, "job", held.Name)
				require.Contains(t, err.Error(), "owner-1")
				if ahead > 0 {
					require.LessOrEqual(t, held.Ahead, ahead)
				}
			})
			synctest.Wait()
		}
		wg.Wait()
		simtest.Elapse(time.Second) // the cancels go out in the background
		info, err := nodes[4].Describe(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.Empty(t, info.Waiters, "a wait that ran out leaves no waiter")
	})
}

func TestQueueFull(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		_, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		_, err = nodes[2].Acquire(simtest.Soon(t), "job", quorumlock.MaxQueue(0))
		require.ErrorIs(t, err, quorumlock.ErrQueueFull)
		_, err = nodes[2].Acquire(simtest.Soon(t), "free", quorumlock.MaxQueue(0))
		require.NoError(t, err)
	})
}

// A repeated release succeeds, and does not end a later hold of the same lock.
//
// In zk-ruby/zk#34 and zieckey/etcdsync#9, a caller could unlock a lock that it did not hold.
func TestReleaseIsIdempotentAndEndsOnlyItsOwn(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		first, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.NoError(t, first.Release(simtest.Soon(t)))
		require.ErrorIs(t, first.Err(), quorumlock.ErrNotHeld)
		require.NotErrorIs(t, first.Err(), quorumlock.ErrLost)
		second, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)

		require.NoError(t, first.Release(simtest.Soon(t)), "again")
		s.Alter(func() { s.Log = append(s.Log, s.Log...) }) // every entry there ever was arrives once more
		require.NoError(t, second.Validate(simtest.Soon(t)))
		require.ErrorIs(t, first.Validate(simtest.Soon(t)), quorumlock.ErrNotHeld)
		require.NoError(t, second.Release(simtest.Soon(t)))
	})
}

// Release works with a ctx that has ended. Without a quorum it returns after an election timeout, and continues in
// the background.
//
// In google/trillian#3789 and blnk#355, the release used a ctx that had ended, so the standby waited for the whole
// TTL.
func TestReleaseWorksOnADeadContext(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		dead, cancel := context.WithCancel(t.Context())
		cancel()
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.NoError(t, h.Release(dead))
		other, err := nodes[2].TryAcquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.NoError(t, other.Release(simtest.Soon(t)))

		h, err = nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		s.Cut(1)
		start := time.Now()
		err = h.Release(dead)
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, quorumlock.DefaultElectionTimeout, time.Since(start), "bounded")
		s.Heal()
		require.NoError(t, h.Release(simtest.Soon(t)), "it went on in the background")
	})
}

// Those who wait for one release are each told of it once, he whose ctx ended first is
// told of nothing, and no token of theirs is taken for the answer to a later call.
func TestManyWaitForOneRelease(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		for range 20 {
			h, err := nodes[1].Acquire(simtest.Soon(t), "job")
			require.NoError(t, err)
			s.Cut(1)
			short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			require.ErrorIs(t, h.Release(short), quorumlock.ErrNoQuorum, "the first")
			cancel()
			var wg sync.WaitGroup
			for range 3 {
				wg.Go(func() { require.NoError(t, h.Release(simtest.Soon(t))) })
			}
			synctest.Wait()
			s.Heal()
			wg.Wait()
			status := nodes[1].Status()
			require.Zero(t, status.Holds+status.Waits)

			wg.Go(func() { require.NoError(t, h.Release(simtest.Soon(t)), "it is free already") })
			held, err := nodes[2].Acquire(simtest.Soon(t), "job")
			require.NoError(t, err)
			wg.Wait()
			for range 5 { // whose channels are those of the calls before
				_, err = nodes[1].TryAcquire(simtest.Soon(t), "job")
				require.ErrorIs(t, err, quorumlock.ErrHeld)
			}
			require.NoError(t, held.Release(simtest.Soon(t)))
		}
	})
}

func TestCancelledWaitLeavesNothing(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		// The acquire is committed only after its caller has gone.
		s.Alter(func() { s.Faults.Late = 1 })
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		_, err := nodes[1].Acquire(ctx, "job")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		s.Alter(func() { s.Faults.Late = 0 })
		s.MoveLeader()
		h, err := nodes[2].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.NoError(t, h.Release(simtest.Soon(t)))
		simtest.Elapse(time.Second)
		status := nodes[1].Status()
		require.Zero(t, status.Holds+status.Waits)
		require.Zero(t, status.Groups[0].Locks)
	})
}

func TestSnapshotInstallSettlesWhatIsUnderWay(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		held, err := nodes[1].Acquire(simtest.Soon(t), "mine")
		require.NoError(t, err)
		taken, err := nodes[2].Acquire(simtest.Soon(t), "theirs")
		require.NoError(t, err)

		s.Pause(1, true) // commits, but sees nothing of it
		var wg sync.WaitGroup
		wg.Go(func() { require.NoError(t, held.Release(simtest.Soon(t))) })
		wg.Go(func() {
			_, err := nodes[1].TryAcquire(simtest.Soon(t), "theirs")
			require.ErrorIs(t, err, quorumlock.ErrHeld)
		})
		wg.Go(func() {
			h, err := nodes[1].Acquire(simtest.Soon(t), "new")
			require.NoError(t, err)
			require.NoError(t, h.Validate(simtest.Soon(t)))
		})
		wg.Go(func() {
			_, err := nodes[1].OpenSession(simtest.Soon(t))
			require.NoError(t, err)
		})
		wg.Go(func() {
			h, err := nodes[1].Acquire(simtest.Soon(t), "theirs")
			require.NoError(t, err)
			require.Greater(t, h.Token(), taken.Token())
		})
		simtest.Elapse(time.Second)
		s.Mu.Lock()
		log := s.Log
		s.Mu.Unlock()
		s.Replicas[1].Install(log)
		s.Pause(1, false)
		synctest.Wait()
		require.NoError(t, taken.Release(simtest.Soon(t)))
		wg.Wait()
	})
}

func TestListInOrder(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		var want []string
		for i := range 2*local.ListChunk + 25 {
			name := fmt.Sprintf("invoice/%03d", i)
			_, err := nodes[1].Acquire(ctx, name)
			require.NoError(t, err)
			want = append(want, name)
		}
		_, err := nodes[1].Acquire(ctx, "report")
		require.NoError(t, err)
		var got []string
		invoices := nodes[2].List(ctx, "invoice/")
		for l, err := range invoices {
			require.NoError(t, err)
			got = append(got, l.Name)
			require.Equal(t, uint64(1), l.Holders[0].Replica)
			require.Equal(t, quorumlock.ModeExclusive, l.Mode)
			require.WithinDuration(t, time.Now(), l.Holders[0].AcquiredAt, time.Minute)
			require.WithinDuration(t, time.Now().Add(quorumlock.DefaultSessionTTL), l.Holders[0].LeaseUntil, quorumlock.DefaultSessionTTL/2)
		}
		require.Equal(t, want, got)
		got = nil
		for l, err := range invoices { // once more, and not to the end
			require.NoError(t, err)
			if got = append(got, l.Name); len(got) == 10 {
				break
			}
		}
		require.Equal(t, want[:10], got)
		all, err := simtest.ListOf(nodes[3], ctx, "")
		require.NoError(t, err)
		require.Len(t, all, len(want)+1)
	})
}

func TestClosedNodeSaysSo(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		h, err := n.Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		var wg sync.WaitGroup
		wg.Go(func() {
			_, err := n.Acquire(simtest.Soon(t), "job")
			require.ErrorIs(t, err, quorumlock.ErrClosed)
			require.NotErrorIs(t, err, context.Canceled)
		})
		synctest.Wait()
		require.NoError(t, n.Close())
		require.NoError(t, n.Close(), "again")
		wg.Wait()
		require.ErrorIs(t, h.Release(simtest.Soon(t)), quorumlock.ErrLost)
		require.ErrorIs(t, h.Err(), quorumlock.ErrClosed)
		_, err = n.TryAcquire(simtest.Soon(t), "job")
		require.ErrorIs(t, err, quorumlock.ErrClosed)
		_, err = n.Describe(simtest.Soon(t), "job")
		require.ErrorIs(t, err, quorumlock.ErrClosed)
		_, err = n.OpenSession(simtest.Soon(t))
		require.ErrorIs(t, err, quorumlock.ErrClosed)
		require.ErrorIs(t, n.Ready(simtest.Soon(t)), quorumlock.ErrClosed)
	})
}

// An error that has the caller's own in it is retryable after a deadline, and not after a cancellation.
func TestRetryableAfterTheContextEnded(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		simtest.Acquired(t, nodes[1], "job")
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		_, err := nodes[2].Acquire(ctx, "job")
		require.ErrorAs(t, err, new(*quorumlock.HeldError))
		require.False(t, quorumlock.Retryable(err), "its caller wants no more")

		s.Cut(2)
		_, err = nodes[2].Acquire(testenv.Within(t, time.Second), "other")
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.True(t, quorumlock.Retryable(err))
	})
}
