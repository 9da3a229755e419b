package local_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// Readers share what was read once. Each is told everything, in order, however far
// apart they are.
func TestManyReadersAreToldTheSame(t *testing.T) {
	const readers, rounds = 8, 3 * local.SegmentSize
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var mu sync.Mutex
		told := make([][]string, readers)
		var all sync.WaitGroup
		for i := range readers {
			all.Go(func() {
				for e, err := range nodes[2].Watch(ctx, "") {
					if err != nil {
						return
					}
					if e.Kind == quorumlock.EventSynced {
						continue
					}
					mu.Lock()
					told[i] = append(told[i], fmt.Sprint(e.Kind, e.Name, e.Token, e.Owner))
					mu.Unlock()
				}
			})
		}
		synctest.Wait()
		var want []string
		for i := range rounds {
			h, err := nodes[1].Acquire(simtest.Soon(t), fmt.Sprint("job/", i%7))
			require.NoError(t, err)
			require.NoError(t, h.Release(simtest.Soon(t)))
			want = append(want, fmt.Sprint(quorumlock.EventGranted, h.Name(), h.Token(), "owner-1"), fmt.Sprint(quorumlock.EventReleased, h.Name(), h.Token(), "owner-1"))
		}
		require.Eventually(t, func() bool {
			mu.Lock()
			defer mu.Unlock()
			return !slices.ContainsFunc(told, func(x []string) bool { return len(x) < len(want) })
		}, 1000*local.WatchBatchInterval, local.WatchBatchInterval)
		cancel()
		all.Wait()
		for i := range readers {
			require.Equal(t, want, told[i])
		}
		require.Zero(t, local.ProbeWatching(probe.Parts(nodes[2]).Local.State, 0), "nothing is kept when nobody watches")
	})
}

// Who waited in the queue for more permits than there are any more has left it.
func TestWatchTellsWhoLeavesOverAResize(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(3), quorumlock.Permits(3))
		require.NoError(t, err)
		events := simtest.Watching(t, nodes[2], "")
		synctest.Wait() // the snapshot was shown
		got := make(chan error, 1)
		go func() {
			_, err := nodes[3].Acquire(t.Context(), "pool", quorumlock.Limit(3), quorumlock.Permits(3))
			got <- err
		}()
		synctest.Wait()
		require.NoError(t, nodes[1].Admin().Resize(simtest.Soon(t), "pool", 2))
		require.ErrorIs(t, <-got, quorumlock.ErrPermits)
		require.Equal(t, []string{"snapshot  pool=" + h.Token().String(), "synced ", "queued pool", "resized pool",
			"left pool: " + quorumlock.ErrPermits.Error()}, simtest.EventTexts(events))
	})
}
