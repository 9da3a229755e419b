package quorumlock

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// What a directory says of its replica is what the replica was, and looking changes
// nothing. One that is in use, or is none, is refused.
func TestInspectDirectory(t *testing.T) {
	c := newCluster(t, brisk, snapshotEvery(20))
	goesOn(t, c.nodes)
	dir := c.options[2].Dir
	var was Status
	var info DirectoryInfo
	eventually(t, "a log that was compacted", func() bool { // Close does not wait for that
		n := c.node(2)
		for range 60 {
			h, err := n.Acquire(soon(t), "job")
			require.NoError(t, err)
			require.NoError(t, h.Release(soon(t)))
		}
		_, err := InspectDirectory(dir)
		require.ErrorIs(t, err, ErrDirectory)
		require.ErrorContains(t, err, "in use")
		was = n.Status()
		c.closeNodes(2)
		files := filesIn(t, dir)
		info, err = InspectDirectory(dir)
		require.NoError(t, err)
		require.Equal(t, files, filesIn(t, dir))
		compacted := info.Groups[0].First > 1
		if !compacted {
			c.openNodes(2)
		}
		return compacted
	})
	require.EqualValues(t, 2, info.Replica)
	require.Equal(t, c.options[2].Members, info.InitialMembers)
	require.Equal(t, c.options[1].Address, info.Peers[1])
	require.Equal(t, was.Epoch, info.Epoch)
	require.Len(t, info.Groups, 1)
	g := info.Groups[0]
	require.GreaterOrEqual(t, g.Last, was.Groups[0].Applied)
	require.GreaterOrEqual(t, g.Term, was.Groups[0].Term)
	require.NotZero(t, g.Snapshot)
	require.LessOrEqual(t, g.First, g.Snapshot+1, "nothing is missing in between")
	require.FileExists(t, g.SnapshotFile)
	_, err := InspectDirectory(t.TempDir())
	require.ErrorIs(t, err, ErrDirectory)
	_, err = InspectDirectory(filepath.Join(t.TempDir(), "nowhere"))
	require.ErrorIs(t, err, ErrDirectory)
}
