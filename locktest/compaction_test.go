package locktest_test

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
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// Replicas lose power while large entries have them compact their logs by bytes. No lock is lost,
// and no token comes again.
func TestCrashesAmidCompactionByBytes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testCrashesAmidCompactionByBytes)
}

func testCrashesAmidCompactionByBytes(t *testing.T) {
	const entries, steady = 400, 1 // between two snapshots; the replica that stays up
	c := newSimulatedCluster(t, locktest.Config{Replicas: 3, Options: func(o *quorumlock.Options) {
		lasting(o)
		probe.Tune(o, 0, entries)
	}})
	r, node := testenv.Rand(t, 0), c.Node(steady)
	value := quorumlock.Value(strings.Repeat("v", 1000))
	var kept []*quorumlock.Hold
	var newest fencing.Token
	snapshots := make(map[uint64]bool)
	for round := 0; len(snapshots) < testenv.Sized(t, 7, 2); round++ {
		var load sync.WaitGroup
		for caller := range 4 {
			load.Go(func() { churn(t, node, caller, value) })
		}
		h, err := node.Acquire(soon(t), fmt.Sprint("kept/", round))
		require.NoError(t, err)
		require.Greater(t, h.Token(), newest)
		kept, newest = append(kept, h), h.Token()
		down := [][]uint64{{2}, {3}, {2, 3}}[r.IntN(3)]
		require.NoError(t, c.Crash(down...))
		time.Sleep(time.Duration(r.IntN(2)) * 12 * time.Second) // long enough to need a snapshot, or not
		require.NoError(t, c.Restart(down...))
		load.Wait()
		group := node.Status().Groups[0]
		snapshots[group.Snapshot] = true
		require.Less(t, group.Applied, uint64(5*entries), "snapshots are due by entries alone")
	}
	for _, id := range c.Replicas() {
		for _, h := range kept {
			_, err := c.Node(id).TryAcquire(soon(t), h.Name())
			require.ErrorIs(t, err, quorumlock.ErrHeld, "%s on replica %d", h.Name(), id)
		}
	}

	require.NoError(t, c.Crash(c.Replicas()...))
	require.NoError(t, c.Restart(c.Replicas()...))
	h, err := c.Node(2).Acquire(soon(t), kept[0].Name())
	require.NoError(t, err)
	require.Greater(t, h.Token(), newest)
}

// churn writes many bytes into the log, in few entries.
func churn(t *testing.T, node *quorumlock.Node, caller int, value quorumlock.AcquireOption) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var names []string
	for i := range 50 {
		names = append(names, fmt.Sprintf("%d/%0200d", caller, i))
	}
	for range 6 {
		h, err := node.AcquireAll(ctx, names, value)
		if err == nil {
			err = h.Release(ctx)
		}
		if err != nil {
			t.Error(err)
			return
		}
	}
}
