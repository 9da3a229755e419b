package upgradetest

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// Two of three voters are killed, and restart with another version. The cluster survives only if a replica is resumed
// from the instance.json of the former version. The third instance is the witness, so a slow restart does not matter.
func TestInstancesResumeTheirReplicas(t *testing.T) {
	t.Parallel()
	c := newInstances(t, protocol.Replica{Groups: 1})
	majority, witness := c[:2], c[2]
	c.start(t, r21f55865)
	id := c.awaitVoters(t)

	for _, version := range []*release{current, r21f55865} {
		token := witness.nextToken("used")
		for _, r := range majority {
			testenv.Eventually(t, r.name+" has recorded its replica", r.hasRecordedReplica)
		}
		majority.kill()
		majority.start(t, version)

		require.Equal(t, id, c.awaitVoters(t), "%s has founded a new cluster", version.name)
		logs := string(majority[0].child.ReadLog()) + string(majority[1].child.ReadLog())
		require.Contains(t, logs, "INFO resuming the replica of the former process")
		require.Greater(t, majority[0].nextToken("used"), token)
	}
}

// hasRecordedReplica reports whether instance.json describes a replica. The instance writes that file in the background.
func (r *replica) hasRecordedReplica() bool {
	text, err := os.ReadFile(filepath.Join(r.Dir, "instance.json"))
	if err != nil {
		return false
	}
	var record struct{ Replica *struct{} }
	return json.Unmarshal(text, &record) == nil && record.Replica != nil
}
