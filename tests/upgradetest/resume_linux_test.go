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
	for _, old := range []*release{r21f55865, afb84e41, d59d7776} {
		t.Run(old.name+"/with Dir", func(t *testing.T) { testResumption(t, old, false) })
		t.Run(old.name+"/without Dir", func(t *testing.T) { testResumption(t, old, true) })
	}
}

func testResumption(t *testing.T, old *release, isTemporary bool) {
	t.Parallel()
	c := newInstances(t, protocol.Replica{Groups: 1, IsTemporary: isTemporary})
	c.start(t, old)
	id := c.awaitVoters(t)
	// Such a log has format version 2. It opens only with a watermark that has the same cache ID.
	isBuffered := old != r21f55865 && isTemporary && dir.MountID(c[0].Dir) != ""
	if isBuffered {
		require.Contains(t, string(c[0].child.ReadLog()), "grants_wait_for_fsync=false")
	}
	for _, version := range []*release{current, old} {
		require.Equal(t, id, c.restartMajority(t, version), "%s has founded a new cluster", version.name)
		logs := string(c[0].child.ReadLog()) + string(c[1].child.ReadLog())
		require.Contains(t, logs, "INFO resuming the replica of the former process")
	}
}

// Release 21f55865 would not notice if a buffered log had lost its end, so it must not vote with such a log.
func TestReleaseResumesNoBufferedLog(t *testing.T) {
	t.Parallel()
	if dir.MountID(t.TempDir()) == "" {
		t.Skip("this machine syncs every log")
	}
	c := newInstances(t, protocol.Replica{Groups: 1, IsTemporary: true})
	c.start(t, current)
	id := c.awaitVoters(t)
	require.Equal(t, id, c.restartMajority(t, current))
	require.NotEqual(t, id, c.restartMajority(t, r21f55865))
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
