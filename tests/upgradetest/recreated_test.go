//go:build unix

package upgradetest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// A cluster is created again under its name and at its addresses. The client's hold ends, and it goes on.
func TestOldClientOfARecreatedCluster(t *testing.T) {
	t.Parallel()
	c := newCluster(t, protocol.Replica{Groups: 1}, 1)
	c.start(t, current)
	c.awaitMaxLevel()
	client, _ := connect(t, lastRelease, c, "")
	hold := client.acquire("leader")

	c.kill()
	c[0].Dir = t.TempDir()
	c.start(t, current)
	theirs := c[0].acquire("leader")
	testenv.Eventually(t, "the client's hold ends", func() bool { return client.call("Remaining", hold, new(time.Duration)) != nil })
	client.requireSees(theirs)
	c[0].requireSees(client.acquire("free"))
}

// One of the client's two addresses comes to lead to another cluster, which has the same name and other groups.
func TestOldClientSkipsAnotherCluster(t *testing.T) {
	t.Parallel()
	own, other := newCluster(t, protocol.Replica{Groups: 1}, 1), newCluster(t, protocol.Replica{Groups: 2}, 1)
	own.start(t, current)
	own.awaitMaxLevel()
	client, _ := connect(t, lastRelease, cluster{own[0], other[0]}, "")
	hold := client.acquire("leader")
	other.start(t, current)

	own.kill() // the client turns to its other address
	own.start(t, current)
	client.must("Validate", hold)
	own[0].requireSees(hold)
	client.requireSees(own[0].acquire("of a replica"))
	require.Empty(t, ask[[]protocol.Hold](other[0].process, "Holders", "leader"))
}
