package replica_test

import (
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// What a directory says of its replica is what the replica was, and looking changes
// nothing. One that is in use, or is none, is refused.
func TestInspectDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5), simtest.Brisk, testcluster.SnapshotEvery(20)).Up()
		simtest.GoesOn(t, c.ByID())
		dir := c.Replica(2).Options.Dir
		var was quorumlock.Status
		var info datadir.DirectoryInfo
		testenv.Eventually(t, "a log that was compacted", func() bool { // Close does not wait for that
			n := c.Replica(2)
			for range 60 {
				h, err := n.Acquire(simtest.Soon(t), "job")
				require.NoError(t, err)
				require.NoError(t, h.Release(simtest.Soon(t)))
			}
			_, err := datadir.Inspect(dir)
			require.ErrorIs(t, err, quorumlock.ErrDirectory)
			require.ErrorContains(t, err, "in use")
			was = n.Status()
			c.StopReplicas(2)
			files := c.Replica(2).Files()
			info, err = datadir.Inspect(dir)
			require.NoError(t, err)
			require.Equal(t, files, c.Replica(2).Files())
			compacted := info.Groups[0].First > 1
			if !compacted {
				c.StartReplicas(2)
			}
			return compacted
		})
		require.EqualValues(t, 2, info.Replica)
		require.Equal(t, c.Replica(2).Options.Members, info.InitialMembers)
		require.Equal(t, c.Replica(1).Address, info.Peers[1])
		require.Equal(t, was.Epoch, info.Epoch)
		require.Len(t, info.Groups, 1)
		g := info.Groups[0]
		require.GreaterOrEqual(t, g.Last, was.Groups[0].Applied)
		require.GreaterOrEqual(t, g.Term, was.Groups[0].Term)
		require.NotZero(t, g.Snapshot)
		require.LessOrEqual(t, g.First, g.Snapshot+1, "nothing is missing in between")
		require.FileExists(t, g.SnapshotFile)
		_, err := datadir.Inspect(t.TempDir())
		require.ErrorIs(t, err, quorumlock.ErrDirectory)
		_, err = datadir.Inspect(filepath.Join(t.TempDir(), "nowhere"))
		require.ErrorIs(t, err, quorumlock.ErrDirectory)
	})
}
