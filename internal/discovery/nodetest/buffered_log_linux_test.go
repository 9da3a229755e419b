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
				time.Sleep(3 * time.Second) // a longer hang stops a buffered log too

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

// A leader must sync its record of the peers before it can add one. If it kept leading, each replaced pod would cost a voter.
func TestLeaderWithAHangingSyncIsReplaced(t *testing.T) {
	useBufferedTempDir(t)
	synctest.Test(t, func(t *testing.T) {
		d, disks := testcluster.New(t, testcluster.Discover(0)), make(map[string]*lab.FailingDisk)
		d.Configure = func(o *quorumlock.Options) {
			disk, platform := lab.NewFailingDisk(lab.MachineDisk), &probe.Overrides(o).Platform
			platform.Disk, platform.BeforePeerWrite, platform.WrapFiles = disk, disk.AwaitSync, disk.Wrap
			disks[o.Owner] = disk
			o.Dir = ""
		}
		d.Grow(5)
		leader, followers := d.Roles()
		hold := followers[0].Hold("name")
		defer disks[leader.Name].HangSyncs()()
		time.Sleep(15 * time.Second)

		for _, replaced := range followers[1:] {
			d.Add(1)
			time.Sleep(30 * time.Second)
			require.NoError(t, replaced.Shutdown(testenv.Within(t, 15*time.Second)))
			d.Kill(replaced)
		}
		require.NoError(t, hold.Validate(testenv.Within(t, time.Minute)))
	})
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
