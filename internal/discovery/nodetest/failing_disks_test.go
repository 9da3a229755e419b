package discovery_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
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

func awaitReplicaFailure(in *testcluster.Node, cause string) {
	in.Cluster.T.Helper()
	testenv.Await(in.Cluster.T, 20*time.Second, func() error {
		if warnings := strings.Join(in.Status().Warnings, "\n"); !strings.Contains(warnings, cause) {
			return fmt.Errorf("the warnings are %q", warnings)
		}
		return nil
	})
}

func TestInstanceVotesAgainAfterADiskFailure(t *testing.T) {
	skipUnlessOpenDirectoriesMove(t)
	for _, n := range []int{1, 2, 3, 5} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, disks := testcluster.New(t, testcluster.Discover(0)), make(map[string]*lab.FailingDisk)
				d.Configure = func(o *quorumlock.Options) {
					disks[o.Owner] = lab.NewFailingDisk(lab.MachineDisk)
					probe.Overrides(o).Platform.Disk = disks[o.Owner]
					o.OnFatal = func(err error) { t.Error("OnFatal:", err) }
				}
				d.Grow(n)
				survive := func(victim *testcluster.Node, cause string, fault func()) {
					before := victim.Hold(cause)
					fault()
					awaitReplicaFailure(victim, cause)
					disks[victim.Name].Repair()
					d.AwaitHealthy(time.Minute)
					if n > 2 { // the others are a quorum
						require.NoError(t, before.Validate(testenv.Within(t, time.Minute)))
					} else {
						require.Error(t, before.Err())
						require.Greater(t, victim.Hold(cause).Token(), before.Token())
					}
				}
				leader := d.Voters()[0]
				survive(leader, syscall.ENOSPC.Error(), func() { disks[leader.Name].Fail(syscall.ENOSPC) })
				last := d.Voters()[(n-1)&^1]
				survive(last, "was removed", func() { require.NoError(t, os.Rename(last.Options.Dir, last.Options.Dir+".gone")) })
			})
		})
	}
}

// A new member makes every replica write its records of the peers.
func TestInstanceSurvivesAFailedWriteOfItsPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3)).Up()
		followers := d.Voters()[1:]
		followers[0].Hold("fast/first")
		victim := followers[slotsOwnedBy(followers[0])] // the failure of the owner's replica would lose the fast lock
		requireHeld := holdBoth(victim)
		file := filepath.Join(victim.Options.Dir, "hosted-replica", "peers.json")
		require.NoError(t, os.Remove(file))
		require.NoError(t, os.Mkdir(file, 0o700))
		d.Add(1)
		awaitReplicaFailure(victim, "peers.json")
		d.AwaitHealthy(time.Minute)
		requireHeld()
	})
}

func TestStalledNonVoterIsReplaced(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3)).Up()
		var isStalled atomic.Bool
		resume := make(chan struct{})
		defer close(resume)
		d.Configure = func(o *quorumlock.Options) {
			probe.Overrides(o).Platform.Disk = lab.InjectErrors(lab.MachineDisk, func() error {
				if isStalled.Load() {
					<-resume
				}
				return nil
			})
		}
		d.Grow(1).Configure = nil
		isStalled.Store(true)
		time.Sleep(10 * time.Second)
		for _, in := range d.Add(2) {
			require.NoError(t, in.Ready(testenv.Within(t, time.Minute)))
		}
	})
}
