//go:build unix

package upgradetest

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

func connect(t *testing.T, version *release, c cluster, identityFile string) (p *process, resumed []protocol.Hold) {
	t.Helper()
	p = spawn(t, version, "client")
	return p, ask[[]protocol.Hold](p, "Connect", protocol.Client{Replicas: c.urls(), IdentityFile: identityFile})
}

func TestClientOfTheLastRelease(t *testing.T) {
	t.Parallel()
	c := newCluster(t, protocol.Replica{Groups: 4}, 1, 2, 3)
	c.start(t, current)
	c.awaitMaxLevel()
	client, _ := connect(t, lastRelease, c, "")
	both := []string{"strict", "fast/x"}
	for _, name := range both {
		c[0].requireSees(client.acquire(name + "/of the client"))
		client.requireSees(c[0].acquire(name + "/of a replica"))
	}
	store(t, client).check(t, c[0].process)

	load, since := newCallers(t), time.Now()
	load.start(client, both...)
	load.start(c[0].process, both...)
	load.awaitProgress(since, client, both...)
	load.awaitProgress(since, c[0].process, both...)
	load.audit()
}

// A client keeps its lock while the replicas are upgraded, and then across its own restart, upgrade and downgrade.
func TestClientWithIdentity(t *testing.T) {
	t.Parallel()
	c := newCluster(t, protocol.Replica{Groups: 4, SnapshotEntries: snapshotEntries}, 1, 2, 3)
	c.start(t, lastRelease)
	c.awaitMaxLevel()
	identity := filepath.Join(t.TempDir(), "identity")
	client, _ := connect(t, lastRelease, c, identity)
	hold := client.acquire("held")
	c.compact(t)
	for _, r := range c {
		r.restart(t, current)
		client.must("Validate", hold)
	}
	for _, version := range []*release{lastRelease, current, lastRelease} {
		client.must("Detach", none)
		client.kill()
		var resumed []protocol.Hold
		client, resumed = connect(t, version, c, identity)
		require.Len(t, resumed, 1)
		require.Equal(t, hold.Name, resumed[0].Name)
		require.Greater(t, resumed[0].Token, hold.Token)
		hold = resumed[0]
		c[0].requireSees(hold)
	}
	client.must("Release", hold)
	require.Greater(t, c[0].nextToken(hold.Name), hold.Token)
}

// A client detaches, and all processes stop. The current version resumes its lock from the file. Clients exist since cee3eef.
func TestIdentityFiles(t *testing.T) { forReleasesSince(t, cee3eef, testIdentityFile) }

func testIdentityFile(t *testing.T, old *release) {
	c := newCluster(t, protocol.Replica{Groups: 4}, 1)
	c.start(t, old)
	c.awaitMaxLevel()
	identity := filepath.Join(t.TempDir(), "identity")
	client, _ := connect(t, old, c, identity)
	hold := client.acquire("held")
	client.must("Detach", none)
	client.kill()
	c.kill()

	c.start(t, current)
	_, resumed := connect(t, current, c, identity)
	require.Len(t, resumed, 1)
	require.Equal(t, hold.Name, resumed[0].Name)
	require.Greater(t, resumed[0].Token, hold.Token)
	c[0].requireSees(resumed[0])
}
