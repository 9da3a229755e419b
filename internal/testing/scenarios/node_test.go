package scenarios

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/sessions"
)

func TestDo(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		var tokens []fencing.Token
		for id := range nodes {
			err := nodes[id].Do(ctx, "job", func(ctx context.Context, token fencing.Token) error {
				require.NoError(t, ctx.Err())
				tokens = append(tokens, token)
				_, err := nodes[1].TryAcquire(ctx, "job")
				require.ErrorIs(t, err, quorumlock.ErrHeld)
				return nil
			})
			require.NoError(t, err)
		}
		require.IsIncreasing(t, tokens)
	})
}

// Do releases the lock if its function panics.
//
// In redisson/redisson#3521, the lock of a crashed thread was renewed forever.
func TestDoReleasesOnPanic(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		require.Panics(t, func() {
			_ = nodes[1].Do(ctx, "job", func(context.Context, fencing.Token) error { panic("fn") })
		})
		h, err := nodes[2].TryAcquire(ctx, "job")
		require.NoError(t, err)
		require.NoError(t, h.Release(ctx))
	})
}

func TestDoReturnsErrors(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		boom := errors.New("boom")
		err := nodes[1].Do(ctx, "job", func(context.Context, fencing.Token) error { return boom })
		require.ErrorIs(t, err, boom)
		require.NotErrorIs(t, err, quorumlock.ErrLost)

		err = nodes[1].Do(ctx, "job", func(ctx context.Context, _ fencing.Token) error {
			s.Cut(1)
			<-ctx.Done()
			var lost *quorumlock.LostError
			require.ErrorAs(t, context.Cause(ctx), &lost)
			return nil
		})
		require.ErrorIs(t, err, quorumlock.ErrLost)
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
	})
}

func TestWaitersAreGrantedInOrder(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		h, err := nodes[1].Acquire(ctx, "job")
		require.NoError(t, err)
		var mu sync.Mutex
		var order []uint64
		var wg sync.WaitGroup
		for _, id := range []uint64{4, 2, 5, 3, 1} {
			wg.Go(func() {
				h, err := nodes[id].Acquire(ctx, "job")
				require.NoError(t, err)
				mu.Lock()
				order = append(order, id)
				mu.Unlock()
				require.NoError(t, h.Release(ctx))
			})
			synctest.Wait()
		}
		info, err := nodes[3].Describe(ctx, "job")
		require.NoError(t, err)
		require.Len(t, info.Waiters, 5)
		require.Equal(t, uint64(4), info.Waiters[0].Replica)
		require.Equal(t, "owner-1", info.Holders[0].Owner)
		require.NoError(t, h.Release(ctx))
		wg.Wait()
		require.Equal(t, []uint64{4, 2, 5, 3, 1}, order)
	})
}

// The context of a partitioned holder ends before the next grant, and a store refuses its token afterwards.
//
// In etcd-io/etcd#6127, apache/curator#727, samuel/go-zookeeper#20, docker/libkv#156 and segmentio/consul-go#14, a
// holder could not learn that it had lost its lock. In etcd-io/etcd#10811 and hashicorp/consul#18271, a holder whose
// packets were dropped kept working after its lease had expired.
func TestHolderStopsBeforeTheNextIsGranted(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		h, err := nodes[1].Acquire(ctx, "job")
		require.NoError(t, err)
		held, cancel := h.Context(ctx)
		defer cancel()
		start := time.Now()
		s.Cut(1)
		var lostAt time.Time
		var wg sync.WaitGroup
		wg.Go(func() {
			<-held.Done()
			lostAt = time.Now()
		})
		next, err := nodes[2].Acquire(ctx, "job")
		require.NoError(t, err)
		require.Error(t, h.Err())
		wg.Wait()
		require.Less(t, lostAt.Sub(start), time.Since(start))
		require.LessOrEqual(t, lostAt.Sub(start), sessions.Trust(quorumlock.DefaultSessionTTL), "its last renewal was before the cut")
		var store fencing.MemGuard
		require.NoError(t, store.Admit(ctx, "job", next.Token()))
		require.ErrorIs(t, store.Admit(ctx, "job", h.Token()), fencing.ErrStale)
		require.Less(t, time.Since(start), quorumlock.DefaultSessionTTL+500*time.Millisecond)
		require.Greater(t, next.Token(), h.Token())
		require.ErrorIs(t, h.Release(ctx), quorumlock.ErrLost)
	})
}

// Without a quorum, calls fail with ErrNoQuorum at their deadline, and nothing is granted.
//
// go-redsync/redsync#32 asks for errors that tell a busy lock from a store that is down.
func TestMinorityRefuses(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		before := nodes[1].Status().Groups[0].Token
		s.Cut(3, 4, 5)
		for _, call := range []func(ctx context.Context) error{
			func(ctx context.Context) error { _, err := nodes[1].Acquire(ctx, "job"); return err },
			func(ctx context.Context) error { _, err := nodes[3].Acquire(ctx, "job"); return err },
			func(ctx context.Context) error { _, err := nodes[1].OpenSession(ctx); return err },
			func(ctx context.Context) error { _, err := nodes[1].Describe(ctx, "job"); return err },
			func(ctx context.Context) error { _, err := simtest.ListOf(nodes[1], ctx, ""); return err },
		} {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			start := time.Now()
			err := call(ctx)
			require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.Equal(t, 3*time.Second, time.Since(start))
			cancel()
		}
		for _, id := range []uint64{1, 3} {
			_, err := nodes[id].TryAcquire(simtest.Soon(t), "job")
			require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		}
		s.Heal()
		ctx := simtest.Soon(t)
		require.Equal(t, before, nodes[1].Status().Groups[0].Token, "nothing was granted")
		for _, n := range nodes {
			require.NoError(t, n.Do(ctx, "job", func(context.Context, fencing.Token) error { return nil }))
		}
	})
}

func TestNewerEntryStopsTheReplica(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		s.Alter(func() { s.Log = append(s.Log, []byte{wire.Version + 1, 0xc0}) })
		<-h.Done()
		for _, n := range nodes {
			_, err := n.Acquire(simtest.Soon(t), "other")
			require.ErrorIs(t, err, quorumlock.ErrFormat)
			require.ErrorIs(t, n.Ready(simtest.Soon(t)), quorumlock.ErrFormat)
			require.ErrorIs(t, n.Status().Err, quorumlock.ErrFormat)
			require.ErrorIs(t, simtest.MachineOf(n).Snapshot()(nil, nil), raft.ErrSnapshotCanceled, "what it has is not kept")
		}
	})
}

func TestMalformedEntryHasNoEffect(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		synctest.Wait()
		before := simtest.SnapshotOf(t, nodes[2])
		s.Alter(func() {
			s.Log = append(s.Log, []byte{}, []byte{0}, []byte{wire.Version}, []byte{wire.Version, 0xff, 0xff})
		})
		synctest.Wait()
		require.Equal(t, before, simtest.SnapshotOf(t, nodes[2]))
		require.NoError(t, h.Validate(simtest.Soon(t)))
	})
}

func TestStatus(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[2].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		st := nodes[2].Status()
		require.Equal(t, uint64(2), st.ReplicaID)
		require.Equal(t, uint64(1), st.Epoch)
		require.True(t, st.Ready)
		leader, term := probe.Engine(nodes[2], 0).Leader()
		require.Len(t, st.Groups, 1)
		require.NotZero(t, st.Groups[0].Applied)
		require.Equal(t, quorumlock.GroupStatus{Leader: leader, Term: term, Applied: st.Groups[0].Applied, Locks: 1, Token: h.Token(), Grants: 1}, st.Groups[0])
		require.Len(t, st.Voters, 5)
		require.Equal(t, []int{1, 1, 0}, []int{st.Sessions, st.Holds, st.Waits})
		require.NoError(t, st.Err)

		ctx, cancel := context.WithCancel(t.Context())
		go nodes[1].Acquire(ctx, "job")
		synctest.Wait()
		others := nodes[3].Status().Groups[0]
		require.Equal(t, []uint64{1, 1, 1}, []uint64{uint64(others.Waiting), others.Grants, others.Queued}, "each replica counts for all")
		cancel()
		synctest.Wait()
		require.Zero(t, nodes[3].Status().Groups[0].Waiting)
	})
}
