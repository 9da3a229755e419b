package guidetest

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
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

func TestExporterFailsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := locktest.New(t, locktest.Config{Instances: 3}), t.Context()
		leaders := make(chan uint64, 10)
		for _, id := range c.Replicas() {
			go election.Run(ctx, c.Node(id), "exporter", func(ctx context.Context, _ *election.Term) error {
				leaders <- id
				<-ctx.Done() // call your own function here
				return nil
			})
		}

		first := <-leaders
		require.NoError(t, c.Crash(first))
		require.NotEqual(t, first, <-leaders) // waits for the lease to expire
	})
}

func TestReportRunsOnceAtMidnight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		midnight := time.Date(2000, time.January, 2, 0, 0, 0, 0, time.UTC)
		time.Sleep(time.Until(midnight) - 10*time.Second) // takes no real time, since no cluster runs yet

		c, ctx := locktest.New(t, locktest.Config{Instances: 3}), t.Context()
		runs := make(chan time.Time, 10)
		report := func(_ context.Context, planned time.Time, _ fencing.Token) error {
			runs <- planned // call your own job here
			return nil
		}
		for _, id := range c.Replicas() {
			go election.Cron(ctx, c.Node(id), "report", election.Every(24*time.Hour), report)
		}

		time.Sleep(20 * time.Second)
		require.Len(t, runs, 1)
		require.Equal(t, midnight, <-runs)
	})
}

func TestTenantsMoveOffADeadMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := locktest.New(t, locktest.Config{Instances: 3}), t.Context()
		tenants := func(context.Context) ([]string, error) {
			return []string{"a", "b", "c", "d", "e", "f"}, nil
		}
		var running [4]atomic.Int32 // the number of tenants, by instance
		for _, id := range c.Replicas() {
			go election.Spread(ctx, c.Node(id), "tenants/", tenants, func(ctx context.Context, _ string, _ *election.Term) error {
				running[id].Add(1)
				defer running[id].Add(-1)
				<-ctx.Done() // call your own function here
				return nil
			})
		}
		eachRuns := func(want int32) func() bool {
			return func() bool { return running[1].Load() == want && running[2].Load() == want }
		}

		require.Eventually(t, eachRuns(2), time.Minute, time.Second)
		require.NoError(t, c.Crash(3))
		require.Eventually(t, eachRuns(3), time.Minute, time.Second)
	})
}
