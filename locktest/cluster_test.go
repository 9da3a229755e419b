package locktest_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// newCluster starts a cluster in real time, as users do. Its leader may change at any moment.
func newCluster(t *testing.T, cfg locktest.Config) *locktest.Cluster {
	t.Helper()
	cfg.Seed = testenv.Seed(t)
	return awaitLevel(t, locktest.New(t, cfg))
}

// newSimulatedCluster starts a cluster in a testing/synctest bubble, and has it count leases by the bubble's clock.
// Time passes only while every replica is idle, so a busy machine ends no session and causes no election.
func newSimulatedCluster(t *testing.T, cfg locktest.Config) *locktest.Cluster {
	t.Helper()
	cfg.Seed = testenv.Seed(t)
	c := awaitLevel(t, locktest.New(t, cfg))
	synctest.Wait()
	return c
}

// awaitLevel waits until every replica has the newest feature level, which Ready does not wait for.
func awaitLevel(t *testing.T, c *locktest.Cluster) *locktest.Cluster {
	t.Helper()
	for _, id := range c.Replicas() {
		testenv.Eventually(t, "the newest feature level", func() bool { return c.Node(id).Status().Level == int(wire.Version) })
	}
	return c
}

// awaitVoters waits until there are this many voters, and all of them are healthy.
func awaitVoters(t *testing.T, c *locktest.Cluster, want int) (voters []uint64) {
	t.Helper()
	testenv.Eventually(t, "healthy voters", func() bool {
		var err error
		voters, err = c.Voters(soon(t))
		require.NoError(t, err)
		return len(voters) == want && !slices.ContainsFunc(voters, func(id uint64) bool {
			s := c.Node(id).Status()
			return s.Client || s.Health.Level != quorumlock.HealthOK
		})
	})
	return voters
}

func acquire(t *testing.T, n *quorumlock.Node, name string) *quorumlock.Hold {
	t.Helper()
	h, err := n.Acquire(soon(t), name)
	require.NoError(t, err)
	return h
}
