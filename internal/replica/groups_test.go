package replica

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// A damaged snapshot of any group is found before the engine is started.
func TestGroupsDamagedSnapshot(t *testing.T) {
	dir := t.TempDir()
	for shard, file := range []string{"snapshot-000000000000000A", "snapshot-0000000000000002", "snapshot-0000000000000009"} {
		at := filepath.Join(dir, fmt.Sprintf("snapshot-part-%d", shard/2), file)
		require.NoError(t, os.MkdirAll(at, 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(at, file+".gbsnap"), nil, 0o600))
	}
	files, err := newestSnapshots(dir)
	require.NoError(t, err)
	require.Len(t, files, 2)
	require.ErrorContains(t, checkSnapshots(dir), "snapshot-000000000000000A.gbsnap")
	require.NoError(t, os.RemoveAll(filepath.Join(dir, "snapshot-part-0")))
	require.ErrorContains(t, checkSnapshots(dir), "snapshot-0000000000000009.gbsnap")
}

// The number of groups can neither be changed nor be another one than the others': a
// replica is told, and the others are not disturbed.
func TestGroupsDiffer(t *testing.T) { synctest.Test(t, testGroupsDiffer) }

func testGroupsDiffer(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	for id := range c.options {
		c.change(id, func(o *Config) { o.Groups = 2 })
	}
	c.open(1, 2)
	c.leader()
	c.change(3, func(o *Config) { o.Groups = 4 })
	_, err := c.tryOpen(3)
	require.ErrorIs(t, err, ErrGroups)
	require.ErrorContains(t, err, "with 2 groups")
	require.ErrorContains(t, err, "replica 3 with 4")

	c.toldLater(ErrGroups)
	c.close(3)

	c.close(2)
	before := listing(t, c.options[2].Dir)
	c.change(2, func(o *Config) { o.Groups = 1 })
	_, err = c.tryOpen(2)
	require.ErrorIs(t, err, ErrGroups)
	require.ErrorContains(t, err, "Options.Groups is 1")
	require.ErrorContains(t, err, "bootstrapped with 2")
	require.Equal(t, before, listing(t, c.options[2].Dir), "a refused start changes nothing")
	c.change(2, func(o *Config) { o.Groups = 2 })
	c.open(2)
	c.propose(2, "as before")
}
