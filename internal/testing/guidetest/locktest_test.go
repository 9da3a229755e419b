package guidetest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// This file contains the code of docs/LOCKTEST.md. Its clusters run in real time, as those of users do.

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
	testenv.Exclusive(t)
	node, err := quorumlock.Open(quorumlock.Dev())
	require.NoError(t, err)
	defer node.Close()

	written := 0
	require.NoError(t, importRows(t.Context(), node, []string{"a", "b"}, func(string) { written++ }))
	require.Equal(t, 2, written)
}

func newCluster(t *testing.T) *locktest.Cluster {
	testenv.Exclusive(t)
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
	c, ctx := newCluster(t), t.Context()
	stale, err := c.Node(1).Acquire(ctx, "import")
	require.NoError(t, err)

	c.ClockRate(1, 0)
	c.Partition([]uint64{1, 2}, []uint64{3, 4, 5})
	next, err := c.Node(3).Acquire(ctx, "import") // waits for the lease to expire
	require.NoError(t, err)
	require.NoError(t, stale.Err()) // ErrLost, if its clock were running

	var store fencing.MemGuard // use your own store here
	require.NoError(t, store.Admit(ctx, "import", next.Token()))
	require.ErrorIs(t, store.Admit(ctx, "import", stale.Token()), fencing.ErrStale)
}

func TestExportStopsWithItsTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour) // passes at once
		defer cancel()
		require.ErrorIs(t, export(ctx, fencing.Token(1)), context.DeadlineExceeded)
	})
}

// export stands for a singleton's function, which does some work every minute.
func export(ctx context.Context, _ fencing.Token) error {
	for {
		select {
		case <-time.After(time.Minute):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
