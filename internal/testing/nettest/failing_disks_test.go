package nettest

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
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func (in *instance) awaitReplicaFailure(cause string) {
	in.d.t.Helper()
	await(in.d.t, 20*time.Second, func() error {
		if warnings := strings.Join(in.Status().Warnings, "\n"); !strings.Contains(warnings, cause) {
			return fmt.Errorf("the warnings are %q", warnings)
		}
		return nil
	})
}

func TestInstanceVotesAgainAfterADiskFailure(t *testing.T) {
	for _, n := range []int{1, 2, 3, 5} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, disks := newDeployment(t, newNetwork()), make(map[string]*lab.FailingDisk)
				d.configure = func(o *quorumlock.Options) {
					disks[o.Owner] = lab.NewFailingDisk(lab.MachineDisk)
					probe.Overrides(o).Platform.Disk = disks[o.Owner]
					o.OnFatal = func(err error) { t.Error("OnFatal:", err) }
				}
				d.up(n)
				survive := func(victim *instance, cause string, fault func()) {
					before := victim.hold(cause)
					fault()
					victim.awaitReplicaFailure(cause)
					disks[victim.name].Repair()
					d.awaitHealthy(time.Minute)
					if n > 2 { // the others are a quorum
						require.NoError(t, before.Validate(within(t, time.Minute)))
					} else {
						require.Error(t, before.Err())
						require.Greater(t, victim.hold(cause).Token(), before.Token())
					}
				}
				leader := d.voters()[0]
				survive(leader, syscall.ENOSPC.Error(), func() { disks[leader.name].Fail(syscall.ENOSPC) })
				last := d.voters()[(n-1)&^1]
				survive(last, "was removed", func() { require.NoError(t, os.Rename(last.dir, last.dir+".gone")) })
			})
		})
	}
}

// A new member makes every replica write its records of the peers.
func TestInstanceSurvivesAFailedWriteOfItsPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(3)
		victim := d.voters()[1]
		requireHeld := victim.holdBoth()
		file := filepath.Join(victim.dir, "hosted-replica", "peers.json")
		require.NoError(t, os.Remove(file))
		require.NoError(t, os.Mkdir(file, 0o700))
		d.add(1)
		victim.awaitReplicaFailure("peers.json")
		d.awaitHealthy(time.Minute)
		requireHeld()
	})
}

func TestStalledNonVoterIsReplaced(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(3)
		var isStalled atomic.Bool
		resume := make(chan struct{})
		defer close(resume)
		d.configure = func(o *quorumlock.Options) {
			probe.Overrides(o).Platform.Disk = lab.InjectErrors(lab.MachineDisk, func() error {
				if isStalled.Load() {
					<-resume
				}
				return nil
			})
		}
		d.up(1).configure = nil
		isStalled.Store(true)
		time.Sleep(10 * time.Second)
		for _, in := range d.add(2) {
			require.NoError(t, in.Ready(within(t, time.Minute)))
		}
	})
}
