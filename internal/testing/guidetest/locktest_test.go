package guidetest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/locktest"
)

// This file contains the code of docs/LOCKTEST.md.

func importRows(ctx context.Context, node *quorumlock.Node, rows []string, write func(row string)) error {
	return node.Do(ctx, "import", func(ctx context.Context, _ fencing.Token) error {
		for _, row := range rows {
			if err := ctx.Err(); err != nil {
				return err
			}
			write(row)
		}
		return nil
	})
}

func TestImport(t *testing.T) {
	node, err := quorumlock.Open(quorumlock.Dev())
	require.NoError(t, err)
	defer node.Close()

	written := 0
	require.NoError(t, importRows(t.Context(), node, []string{"a", "b"}, func(string) { written++ }))
	require.Equal(t, 2, written)
}

func newCluster(t *testing.T) *locktest.Cluster {
	return locktest.New(t, locktest.Config{Options: func(o *quorumlock.Options) {
		if o.ReplicaID != 1 { // the tests wait for replica 1's lease to expire
			o.SessionTTL = time.Minute
		}
	}})
}

func TestImportStopsAfterALoss(t *testing.T) {
	c := newCluster(t)
	written := 0
	err := importRows(t.Context(), c.Node(2), []string{"a", "b"}, func(string) {
		written++
		c.MoveClock(2, time.Hour)
	})
	require.ErrorIs(t, err, quorumlock.ErrLost)
	require.Equal(t, 1, written)
}

func TestStoreRejectsAStaleHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newCluster(t), t.Context()
		stale, err := c.Node(1).Acquire(ctx, "import")
		require.NoError(t, err)

		c.ClockRate(1, 0)
		c.Partition([]uint64{1, 2}, []uint64{3, 4, 5})
		next, err := c.Node(3).Acquire(ctx, "import") // waits for the lease to expire
		require.NoError(t, err)
		require.NoError(t, stale.Err()) // this would be ErrLost if the clock were running

		var store fencing.MemGuard // use your own store here
		require.NoError(t, store.Admit(ctx, "import", next.Token()))
		require.ErrorIs(t, store.Admit(ctx, "import", stale.Token()), fencing.ErrStale)
	})
}

func TestImportAfterALostMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := locktest.New(t, locktest.Config{Instances: 3}), t.Context()
		hold, err := c.Node(1).Acquire(ctx, "import")
		require.NoError(t, err)

		require.NoError(t, c.Crash(2, 3))
		require.NoError(t, c.Remove(ctx, 2, 3)) // no new cluster starts until they are removed
		<-hold.Done()
		require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)

		id, err := c.Add()
		require.NoError(t, err)
		next, err := c.Node(id).Acquire(ctx, "import") // waits for the new cluster's grace period
		require.NoError(t, err)
		require.Greater(t, next.Token(), hold.Token())
	})
}
