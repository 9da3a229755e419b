//go:build unix

package upgradetest

import (
	"maps"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// bootstrapFromPeers starts three replicas that have only each other's addresses, and records the ids that they get.
func bootstrapFromPeers(t *testing.T, version *release, options protocol.Replica) cluster {
	t.Helper()
	c := newCluster(t, options, 1, 2, 3)
	peers := slices.Sorted(maps.Values(c[0].Members))
	for _, r := range c {
		r.Peers = peers
	}
	c.start(t, version)
	for _, r := range c {
		r.ID = ask[uint64](r.process, "ReplicaID", none)
		require.FileExists(t, filepath.Join(r.Dir, "discovery.json"))
	}
	c.awaitMembers(t)
	c.awaitMaxLevel()
	return c
}

// loseDisk restarts a replica with an empty directory, and waits until it has replaced its predecessor.
func (c cluster) loseDisk(t *testing.T, r *replica, version *release) {
	t.Helper()
	r.kill()
	r.Dir = t.TempDir()
	cluster{r}.start(t, version)
	former := r.ID
	r.ID = ask[uint64](r.process, "ReplicaID", none)
	require.NotEqual(t, former, r.ID)
	c.awaitMembers(t)
}

// The directories are those of two initial members and of a replacement, whose discovery.json has other fields.
func TestDirectoriesFromPeers(t *testing.T) { forReleasesSince(t, r0652077, testDirectoriesFromPeers) }

func testDirectoriesFromPeers(t *testing.T, old *release) {
	c := bootstrapFromPeers(t, old, protocol.Replica{Groups: 1})
	c.loseDisk(t, c[2], old)
	state := store(t, c[0].process)
	c.kill()

	c.start(t, current)
	c.awaitMembers(t)
	c.awaitMaxLevel()
	state.check(t, c[0].process)
	c.loseDisk(t, c[1], current)
}

// A disk is lost as the upgrade begins, so the old replicas have to admit a new one.
func TestRollingUpgradeFromPeers(t *testing.T) {
	t.Parallel()
	c := bootstrapFromPeers(t, lastRelease, protocol.Replica{Groups: 4, SnapshotEntries: snapshotEntries})
	c.loseDisk(t, c[1], current)
	upgradeUnderLoad(t, c)
}
