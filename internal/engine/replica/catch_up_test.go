package replica

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSnapshotThatWaitsForTheDiskIsNoProgress(t *testing.T) {
	var c catchUpCounter
	before := c.progress()
	require.NotZero(t, before, "0 stands for an earlier release")
	c.storeChunk(func() bool {
		c.noteSlowTransfer()
		require.Equal(t, before, c.progress())
		return true
	})
	stored := c.progress()
	require.Greater(t, stored, before)
	c.noteSlowTransfer()
	require.Greater(t, c.progress(), stored)
}
