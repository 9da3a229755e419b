package discovery_test

import (
	"fmt"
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

func TestSlowFsyncsCostNoLockAndDelayAJoinOnlyByItsSnapshot(t *testing.T) {
	const fsync = 4 * time.Second
	useBufferedTempDir(t)
	synctest.Test(t, func(t *testing.T) {
		syncs := new(lab.SyncDelay)
		d := testcluster.New(t, testcluster.Discover(3), testcluster.SnapshotEvery(20))
		d.Configure = func(o *quorumlock.Options) {
			o.Dir = ""
			platform := &probe.Overrides(o).Platform
			platform.Disk = syncs.Wrap(lab.MachineDisk)
			platform.WrapFiles = syncs.Wrap
			platform.BeforePeerWrite = syncs.Wait
			platform.SegmentSize = 4 << 10
		}
		d.Up()
		leader, followers := d.Roles()
		hold := followers[0].Hold("name")
		syncs.Set(fsync)

		for i := range 200 { // several snapshots and segments
			start := time.Now()
			require.NoError(t, leader.Hold(fmt.Sprint("other-", i)).Release(t.Context()))
			require.Less(t, time.Since(start), time.Second/2, "a grant has waited for an fsync")
			time.Sleep(100 * time.Millisecond)
		}

		time.Sleep(2 * fsync) // a snapshot that is still being saved would supersede the one that is sent
		d.Add(2)
		d.AwaitHealthy(2 * fsync) // all five vote
		require.NoError(t, hold.Validate(testenv.Within(t, time.Second)))
	})
}
