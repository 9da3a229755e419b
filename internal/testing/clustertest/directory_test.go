package clustertest

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// What a directory says of its replica is what the replica was, and looking changes
// nothing. One that is in use, or is none, is refused.
func TestInspectDirectory(t *testing.T) {
	c := testcluster.Open(t, simtest.Brisk, testcluster.SnapshotEvery(20))
	simtest.GoesOn(t, c.Nodes)
	dir := c.Options[2].Dir
	var was quorumlock.Status
	var info quorumlock.DirectoryInfo
	testenv.Eventually(t, "a log that was compacted", func() bool { // Close does not wait for that
		n := c.Node(2)
		for range 60 {
			h, err := n.Acquire(simtest.Soon(t), "job")
			require.NoError(t, err)
			require.NoError(t, h.Release(simtest.Soon(t)))
		}
		_, err := quorumlock.InspectDirectory(dir)
		require.ErrorIs(t, err, quorumlock.ErrDirectory)
		require.ErrorContains(t, err, "in use")
		was = n.Status()
		c.CloseNodes(2)
		files := filesIn(t, dir)
		info, err = quorumlock.InspectDirectory(dir)
		require.NoError(t, err)
		require.Equal(t, files, filesIn(t, dir))
		compacted := info.Groups[0].First > 1
		if !compacted {
			c.OpenNodes(2)
		}
		return compacted
	})
	require.EqualValues(t, 2, info.Replica)
	require.Equal(t, c.Options[2].Members, info.InitialMembers)
	require.Equal(t, c.Options[1].Address, info.Peers[1])
	require.Equal(t, was.Epoch, info.Epoch)
	require.Len(t, info.Groups, 1)
	g := info.Groups[0]
	require.GreaterOrEqual(t, g.Last, was.Groups[0].Applied)
	require.GreaterOrEqual(t, g.Term, was.Groups[0].Term)
	require.NotZero(t, g.Snapshot)
	require.LessOrEqual(t, g.First, g.Snapshot+1, "nothing is missing in between")
	require.FileExists(t, g.SnapshotFile)
	_, err := quorumlock.InspectDirectory(t.TempDir())
	require.ErrorIs(t, err, quorumlock.ErrDirectory)
	_, err = quorumlock.InspectDirectory(filepath.Join(t.TempDir(), "nowhere"))
	require.ErrorIs(t, err, quorumlock.ErrDirectory)
}
