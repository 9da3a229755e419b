package discovery_test

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// useBufferedTempDir puts temporary directories on a file system with a mount ID.
func useBufferedTempDir(t *testing.T) {
	tmp := testenv.MemoryDir(t)
	if dir.MountID(tmp) == "" {
		t.Skip("this machine syncs every log")
	}
	t.Setenv("TMPDIR", tmp)
}

func TestOnlyAnExplicitDirMakesGrantsWaitForASync(t *testing.T) {
	useBufferedTempDir(t)
	for name, hasDir := range map[string]bool{"with Dir": true, "without Dir": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := lab.NewFailingDisk(lab.MachineDisk)
				d := testcluster.New(t, testcluster.Discover(3), func(o *quorumlock.Options) {
					probe.Overrides(o).Platform.Disk = disk
					if !hasDir {
						o.Dir = ""
					}
				}).Up()
				in := d.Running()[0]
				defer disk.HangSyncs()()
				time.Sleep(time.Minute)

				_, err := in.Acquire(testenv.Within(t, time.Second), "name")
				if hasDir {
					require.Error(t, err)
					return
				}
				require.NoError(t, err)
				require.Equal(t, quorumlock.HealthOK, in.Status().Health.Level)
			})
		})
	}
}

func TestFailedWritebackEndsTheVote(t *testing.T) {
	useBufferedTempDir(t)
	synctest.Test(t, func(t *testing.T) {
		d, disks := testcluster.New(t, testcluster.Discover(0)), make(map[string]*lab.CachedDisk)
		d.Configure = func(o *quorumlock.Options) {
			disks[o.Owner] = lab.NewCachedDisk(lab.MachineDisk)
			probe.Overrides(o).Platform.Disk = disks[o.Owner]
			o.Dir = ""
			o.OnFatal = func(err error) { t.Error("OnFatal:", err) }
		}
		d.Grow(3)
		victim := d.Voters()[0]
		formerID := victim.Status().ReplicaID
		hold := victim.Hold("name")
		disks[victim.Name].FailWriteback()

		awaitReplicaFailure(victim, syscall.EIO.Error())
		d.AwaitHealthy(time.Minute)
		require.NotContains(t, victim.Status().Voters, formerID)
		require.NoError(t, hold.Validate(testenv.Within(t, time.Minute)))
	})
}
