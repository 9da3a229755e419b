package backup_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// lostTTL is the TTL in the lost cluster. The next one grants nothing for so long.
const lostTTL = 5 * time.Second

// anew prepares a cluster with empty directories and another name, to be bootstrapped from a
// backup.
func anew(t *testing.T, backup []byte) *testcluster.Cluster {
	t.Helper()
	path := testenv.InFile(t, backup)
	return testcluster.New(t, testcluster.Members(5), simtest.Brisk, func(o *quorumlock.Options) {
		o.Cluster, o.Groups, o.Restore, o.SessionTTL = "second", 2, path, lostTTL
	})
}

// The worst day, as docs/PEERS.md has it: three of five directories are gone. A new
// cluster is bootstrapped from what one of the other two has, and what must not happen twice
// does not.
func TestWorstDay(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5), simtest.Brisk, testcluster.SnapshotEvery(150), func(o *quorumlock.Options) { o.Groups, o.SessionTTL = 2, lostTTL }).Up()
		ctx := testenv.Within(t, 2*testenv.Patience)
		c.Each(func(n *testcluster.Node) { n.Host.SetRoundTrip(time.Millisecond) }) // so that the load goes on between the steps
		var store fencing.MemGuard
		var last fencing.Token
		pay := func(n *testcluster.Node) {
			t.Helper()
			require.NoError(t, n.Do(ctx, "invoice", func(ctx context.Context, token fencing.Token) error {
				last = token
				return store.Admit(ctx, "invoice", token)
			}))
		}
		var load sync.WaitGroup
		stop := make(chan struct{})
		for id, n := range c.ByID() {
			load.Go(func() {
				for i := 0; !testenv.IsClosed(stop); i++ {
					testenv.Breathe()
					if err := n.Do(ctx, fmt.Sprint("load/", i%7), func(context.Context, fencing.Token) error { return nil }); err != nil {
						t.Errorf("replica %d: %v", id, err)
						return
					}
				}
			})
		}
		const half = 20
		for tick := range int64(half) {
			pay(c.Replica(uint64(1 + tick%5)))
			_, err := c.Replica(uint64(1+tick%5)).ClaimTick(ctx, "nightly", tick)
			require.NoError(t, err)
		}
		running, live := simtest.BackupOf(t, c.Replica(2).Node)
		for tick := int64(half); tick < 2*half; tick++ { // what the backup knows nothing of
			pay(c.Replica(uint64(1 + tick%5)))
			_, err := c.Replica(uint64(1+tick%5)).ClaimTick(ctx, "nightly", tick)
			require.NoError(t, err)
		}
		require.ErrorIs(t, backup.WriteDirectory(c.Replica(4).Options.Dir, new(bytes.Buffer)), quorumlock.ErrDirectory, "it is in use")
		testenv.Eventually(t, "replicas 4 and 5 have seen the last tick", func() bool {
			jobs4, err4 := c.Replica(4).Jobs(ctx, "")
			jobs5, err5 := c.Replica(5).Jobs(ctx, "")
			return err4 == nil && err5 == nil && jobs4[0].Tick == 2*half-1 && jobs5[0].Tick == 2*half-1
		})
		testenv.Eventually(t, "and have a snapshot", func() bool { // Close does not wait for one
			return c.Replica(4).Status().Groups[0].Snapshot > 0 && c.Replica(5).Status().Groups[0].Snapshot > 0
		})
		_, err := c.Replica(4).Acquire(ctx, "held", quorumlock.LockDelay(time.Second))
		require.NoError(t, err)
		close(stop)
		load.Wait()
		c.StopReplicas(1, 2, 3, 4, 5)
		for id := uint64(1); id <= 3; id++ {
			require.NoError(t, os.RemoveAll(c.Replica(id).Options.Dir))
		}

		// Each survivor gives a backup, and keeps its directory as it is.
		newest, newestInfo := running, live
		for _, id := range []uint64{4, 5} {
			was := c.Replica(id).Files()
			found, err := datadir.Inspect(c.Replica(id).Options.Dir)
			require.NoError(t, err)
			require.NotZero(t, found.Groups[0].Snapshot, "there is no snapshot to be read")
			var b bytes.Buffer
			require.NoError(t, backup.WriteDirectory(c.Replica(id).Options.Dir, &b))
			require.Equal(t, was, c.Replica(id).Files(), "something was changed")
			info, err := backup.Inspect(bytes.NewReader(b.Bytes()))
			require.NoError(t, err)
			t.Logf("replica %d: %+v", id, info)
			require.Len(t, info.Groups, 2)
			for i, g := range info.Groups {
				require.GreaterOrEqual(t, g.Index, live.Groups[i].Index)
				require.Positive(t, g.Term)
			}
			g, best := info.Groups[0], newestInfo.Groups[0]
			if g.Term > best.Term || g.Term == best.Term && g.Index > best.Index {
				newest, newestInfo = b.Bytes(), info
			}
		}
		require.NotEqual(t, live.Sum, newestInfo.Sum)

		begun := time.Now()
		second := anew(t, newest)
		second.StartReplicas(1, 2, 3, 4, 5)
		require.GreaterOrEqual(t, time.Since(begun), lostTTL, "no full grace")
		for _, id := range second.IDs() {
			for tick := int64(0); tick < 2*half; tick += 3 {
				again, err := second.Replica(id).ClaimTick(ctx, "nightly", tick)
				require.NoError(t, err)
				require.False(t, again, "tick %d ran twice", tick)
			}
		}
		first, err := second.Replica(2).ClaimTick(ctx, "nightly", 2*half)
		require.NoError(t, err)
		require.True(t, first)
		lost := last
		pay(second.Replica(3))
		require.Greater(t, last, max(lost, session.TokenAt(begun)))
		require.ErrorIs(t, store.Admit(ctx, "invoice", lost), fencing.ErrStale)
		require.NoError(t, second.Replica(1).Do(ctx, "held", func(context.Context, fencing.Token) error { return nil }))

		// The file may be gone, be the same, but not be another one.
		path := second.Replica(1).Options.Restore
		require.NoError(t, os.Remove(path))
		second.StopReplicas(1)
		second.StartReplicas(1)
		second.StopReplicas(1)
		require.NoError(t, os.WriteFile(path, running, 0o600))
		err = second.Replica(1).Open()
		require.ErrorIs(t, err, quorumlock.ErrDirectory)
		require.ErrorContains(t, err, live.Sum[:8])
		require.NoError(t, os.WriteFile(path, newest, 0o600))
		second.StartReplicas(1)
		second.LockOnAll()
		simtest.Settled(t, second.ByID())
	})
}

// Initial members with different backups refuse each other, and so do one with a backup and one
// without. A directory that holds a replica is not restored into.
func TestRestoreIsForAllInitialMembersAndEmptyDirectories(t *testing.T) {
	var backups [][]byte
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		_, err := nodes[1].ClaimTick(simtest.Soon(t), "nightly", 1)
		require.NoError(t, err)
		one, _ := simtest.BackupOf(t, nodes[1])
		_, err = nodes[1].ClaimTick(simtest.Soon(t), "nightly", 2)
		require.NoError(t, err)
		two, _ := simtest.BackupOf(t, nodes[1])
		backups = [][]byte{one, two}
	})
	synctest.Test(t, func(t *testing.T) {
		c := anew(t, backups[0])
		c.Start(c.Nodes[:3]...) // a majority, or nobody would know who of them is wrong
		for i, restore := range []string{testenv.InFile(t, backups[1]), ""} {
			o := c.Nodes[3+i].Options
			o.Restore = restore
			err := c.StartError(simtest.Soon(t), o)
			require.ErrorIs(t, err, quorumlock.ErrMembers)
			require.ErrorContains(t, err, "another backup")
			require.ErrorContains(t, err, "not the same Restore")
		}
		c.Stop(c.Nodes...)

		old := testcluster.New(t, testcluster.Members(5), simtest.Brisk).Up()
		old.StopReplicas(1)
		o := old.Replica(1).Options
		o.Restore = testenv.InFile(t, backups[0])
		_, err := old.Open(o)
		require.ErrorIs(t, err, quorumlock.ErrDirectory)
		require.ErrorContains(t, err, "holds a replica already")
		old.StartReplicas(1)
	})
}

func TestBackupDirectoryBadInput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b bytes.Buffer
		require.ErrorIs(t, backup.WriteDirectory(filepath.Join(t.TempDir(), "nowhere"), &b), quorumlock.ErrDirectory)
		require.ErrorIs(t, backup.WriteDirectory(t.TempDir(), &b), quorumlock.ErrDirectory)
		c := testcluster.New(t, testcluster.Members(5), simtest.Brisk).Up()
		simtest.GoesOn(t, c.ByID())
		c.StopReplicas(1)
		dir := c.Replica(1).Options.Dir
		require.NoError(t, backup.WriteDirectory(dir, &b))
		require.NoError(t, backup.WriteDirectory(dir, &b), "it was given back")
		full := fmt.Errorf("no space left on device")
		require.ErrorIs(t, backup.WriteDirectory(dir, testenv.BrokenWriter{Err: full}), full)

		damaged := testenv.CopyOf(t, dir)
		logs, err := filepath.Glob(filepath.Join(damaged, "engine", "*", "*", "raftlog", "*.log"))
		require.NoError(t, err)
		require.NotEmpty(t, logs)
		raw, err := os.ReadFile(logs[0])
		require.NoError(t, err)
		raw[300] ^= 1
		require.NoError(t, os.WriteFile(logs[0], raw, 0o600))
		b.Reset()
		require.ErrorIs(t, backup.WriteDirectory(damaged, &b), quorumlock.ErrDirectory)
		require.Zero(t, b.Len())
		require.NoError(t, os.Remove(filepath.Join(damaged, "quorumlock.json")))
		require.ErrorIs(t, backup.WriteDirectory(damaged, &b), quorumlock.ErrDirectory)
		c.StartReplicas(1)
	})
}
