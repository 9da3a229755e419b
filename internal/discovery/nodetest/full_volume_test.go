package discovery_test

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// upOnFillingDisk starts a single instance. Its log is buffered unless mountID is "".
func upOnFillingDisk(t *testing.T, mountID string) (*testcluster.Node, *lab.FillingDisk) {
	disk := lab.NewFillingDisk()
	d := testcluster.New(t, testcluster.Discover(1), func(o *quorumlock.Options) {
		platform := &probe.Overrides(o).Platform
		platform.Disk = disk.Wrap(lab.MachineDisk)
		platform.WrapFiles = disk.Wrap
		platform.MountID = func(string) string { return mountID }
		platform.SegmentSize = 64 << 10
		o.Host = "pod" // the engine then rewrites one more file
	}).Up()
	time.Sleep(2 * time.Second)
	return d.Nodes[0], disk
}

func TestRestartResumesWhicheverOperationLacksSpace(t *testing.T) {
	testenv.SkipSlow(t)
	for name, mountID := range map[string]string{"synced": "", "buffered": "volume"} {
		t.Run(name, func(t *testing.T) {
			for operations, wasFull := int64(0), true; wasFull && !t.Failed(); operations++ {
				synctest.Test(t, func(t *testing.T) {
					in, disk := upOnFillingDisk(t, mountID)
					id := in.Status().ClusterID
					in.Cluster.Crash(in)
					disk.FillAfter(operations)
					in.Start()
					time.Sleep(700 * time.Millisecond) // the first background sync comes later
					wasFull = disk.Free()
					require.True(t, wasFull || operations > 10, "the replica has not opened")
					time.Sleep(2 * time.Second)
					require.True(t, in.Status().Ready, "after %d operations", operations)
					require.Equal(t, id, in.Status().ClusterID, "after %d operations", operations)
				})
			}
		})
	}
}

func TestLogThatLosesRecordsDuringTheWaitForSpaceIsNotResumed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, disk := upOnFillingDisk(t, "volume")
		id := in.Status().ClusterID
		segments, err := filepath.Glob(filepath.Join(in.Options.Dir, "hosted-replica/engine/*/*/raftlog/*.log"))
		require.NoError(t, err)
		require.Len(t, segments, 1)
		older, err := os.ReadFile(segments[0])
		require.NoError(t, err)
		token := in.Hold("name").Token()

		in.Cluster.Crash(in)
		disk.FillAfter(0)
		in.Start()
		time.Sleep(2 * time.Second)
		synctest.Wait()
		require.NoError(t, os.WriteFile(segments[0], older, 0o600))
		disk.Free()

		awaitReplicaFailure(in, "the log had reached record")
		require.Greater(t, in.Hold("name").Token(), token)
		require.NotEqual(t, id, in.Status().ClusterID)
	})
}

func TestSecondLackOfSpaceGetsAWaitOfItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, disk := upOnFillingDisk(t, "volume")
		id := in.Status().ClusterID
		in.Cluster.Crash(in)
		disk.FillAfter(0)
		in.Start()
		time.Sleep(time.Second)
		disk.Free()
		time.Sleep(10 * time.Second)

		disk.FillAfter(0)
		_, err := in.Acquire(testenv.Within(t, 300*time.Millisecond), "name")
		require.Error(t, err)
		disk.Free()
		in.RequireLocks(5 * time.Second)
		require.Equal(t, id, in.Status().ClusterID)
	})
}
