package upgradetest

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// Two of three voters are killed, and restart with another version. The cluster survives only if a replica is resumed
// from the instance.json of the former version. The third instance is the witness, so a slow restart does not matter.
func TestInstancesResumeTheirReplicas(t *testing.T) {
	t.Parallel()
	t.Run("with Dir", func(t *testing.T) { testResumption(t, false) })
	t.Run("without Dir", func(t *testing.T) { testResumption(t, true) })
}

func testResumption(t *testing.T, isTemporary bool) {
	t.Parallel()
	c := newInstances(t, protocol.Replica{Groups: 1, IsTemporary: isTemporary})
	c.start(t, lastRelease)
	id := c.awaitVoters(t)
	// Such a log has format version 2. It opens only with a watermark that has the same cache ID.
	isBuffered := isTemporary && dir.MountID(c[0].Dir) != ""
	if isBuffered {
		require.Contains(t, string(c[0].child.ReadLog()), "grants_wait_for_fsync=false")
	}
	for _, version := range []*release{current, lastRelease} {
		require.Equal(t, id, c.restartMajority(t, version), "%s has founded a new cluster", version.name)
		logs := string(c[0].child.ReadLog()) + string(c[1].child.ReadLog())
		require.Contains(t, logs, "INFO resuming the replica of the former process")
	}
}

// All instances are killed, and restart on their directories with the current version. They have resumed their replicas
// since 21f55865.
func TestDirectoriesOfInstances(t *testing.T) {
	forReleasesSince(t, r21f55865, testDirectoriesOfInstances)
}

func testDirectoriesOfInstances(t *testing.T, old *release) {
	c := newInstances(t, protocol.Replica{Groups: 1})
	c.start(t, old)
	c.awaitVoters(t)
	state := store(t, c[0].process)
	for _, r := range c {
		testenv.Eventually(t, r.name+" has recorded its replica", r.hasRecordedReplica)
	}
	c.kill()
	c.start(t, current)
	c.awaitVoters(t)
	state.check(t, c[0].process)
}

// restartMajority kills the first two of three instances, and starts them with a version. It requires that the tokens
// grow, and returns the ID of the cluster in which all vote afterward.
func (c cluster) restartMajority(t *testing.T, version *release) (id string) {
	t.Helper()
	majority, witness := c[:2], c[2]
	token := witness.nextToken("used")
	for _, r := range majority {
		testenv.Eventually(t, r.name+" has recorded its replica", r.hasRecordedReplica)
	}
	majority.kill()
	majority.start(t, version)
	id = c.awaitVoters(t)
	require.Greater(t, majority[0].nextToken("used"), token)
	return id
}

// hasRecordedReplica reports whether instance.json describes a replica. The instance writes that file in the background.
func (r *replica) hasRecordedReplica() bool {
	path := filepath.Join(r.Dir, "instance.json")
	if r.IsTemporary {
		paths, _ := filepath.Glob(filepath.Join(r.Dir, "*", "instance.json")) // the pattern is valid
		if len(paths) != 1 {
			return false
		}
		path = paths[0]
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return false
	}
	var record struct{ Replica *struct{} }
	return json.Unmarshal(text, &record) == nil && record.Replica != nil
}
