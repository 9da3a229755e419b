//go:build unix

package upgradetest

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// An operator skips the last release, and begins a rolling update. The old processes keep their lock.
func TestUpdateFromAnOlderReleaseIsRefused(t *testing.T) {
	t.Parallel()
	t.Run("Members", func(t *testing.T) {
		t.Parallel()
		c := newCluster(t, protocol.Replica{Groups: 1}, 1, 2, 3)
		c.start(t, r0652077)
		c.awaitMaxLevel()
		hold := c[0].acquire("held")
		c[2].shutdown()
		require.NoError(t, c[2].open(t, current))
		c[2].awaitUpgradeStep()
		c[0].must("Validate", hold)
		c[1].requireSees(hold)
	})
	t.Run("Discover", func(t *testing.T) {
		t.Parallel()
		c := newInstances(t, protocol.Replica{Groups: 1})
		c.start(t, afb84e41)
		c.awaitVoters(t)
		hold := c[0].acquire("held")
		successor := newReplica(t, c[0].Replica, 4)
		append(cluster{successor}, c...).list(t)
		require.NoError(t, successor.open(t, current))
		successor.awaitUpgradeStep()
		require.Empty(t, successor.status().ClusterID, "it has joined or founded a cluster")
		c[0].must("Validate", hold)
		c[1].requireSees(hold)
	})
}

func TestClientOfAnOlderReleaseIsRefused(t *testing.T) {
	t.Parallel()
	c := newCluster(t, protocol.Replica{Groups: 1}, 1)
	c.start(t, current)
	client := spawn(t, r6691710f, "client")
	connecting := client.client.Go("Driver.Connect", protocol.Client{Replicas: c.urls()}, nil, nil)
	c[0].awaitUpgradeStep()
	require.Empty(t, connecting.Done, "the client must keep trying, as it does at a busy replica")
}

func (p *process) awaitUpgradeStep() {
	p.t.Helper()
	testenv.Eventually(p.t, p.name+" logs the upgrade step", func() bool {
		log := strings.ToLower(string(p.child.ReadLog())) // the step may begin a sentence
		return strings.Contains(log, errs.OlderRelease) && strings.Contains(log, errs.UpgradeStep)
	})
}
