//go:build unix

package upgradetest

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// A client holds one lock through a whole rolling update from d59d7776 and its rollback, so the lock outlives two sets of
// instances. As in deployment.yaml, the instances have no Dir. Their logs are then buffered, if the machine allows that.
func TestLockOutlastsUpdateAndRollback(t *testing.T) {
	t.Parallel()
	secrets := []string{strings.Repeat("a", 32)}
	for name, auth := range map[string]struct{ old, updated protocol.Auth }{
		"without a secret": {updated: protocol.Auth{AllowPlaintext: true}}, // the upgrade step of a cluster that is not on loopback
		"with a secret":    {old: protocol.Auth{Secrets: secrets}, updated: protocol.Auth{Secrets: secrets}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newInstances(t, protocol.Replica{Groups: 1, IsTemporary: true, Auth: auth.old})
			c.start(t, d59d7776)
			id := c.awaitVoters(t)
			c[0].requireAuthentication(auth.old)
			updates := []update{{current, auth.updated}, {d59d7776, auth.old}}

			// The client has no DNS to follow, so it gets the addresses of the successors in advance.
			var successors cluster
			for i := range len(updates) * len(c) {
				successors = append(successors, newReplica(t, c[0].Replica, uint64(len(c)+1+i)))
			}
			client, _ := connect(t, d59d7776, slices.Concat(c, successors), "")
			hold := client.acquire("held throughout")

			c.updateUnderLoad(t, updates, func(t *testing.T, i int, u update) {
				successors[0].Auth = u.auth
				c.replaceWith(t, i, successors[0], u.version)
				successors = successors[1:]
				client.must("Validate", hold)
				c[i].requireSees(hold)
				c[i].requireAuthentication(auth.old)
				c[i].awaitProbe()
			})
			require.Equal(t, id, c.awaitVoters(t), "a new cluster was founded")
		})
	}
}

// As in the StatefulSet, each replica restarts on its directory.
func TestLockOutlastsUpdateAndRollbackOfPeersWithASecret(t *testing.T) {
	t.Parallel()
	auth := protocol.Auth{Secrets: []string{strings.Repeat("a", 32)}}
	c := bootstrapFromPeers(t, d59d7776, protocol.Replica{Groups: 1, Auth: auth})
	c[0].requireAuthentication(auth)
	client, _ := connect(t, d59d7776, c, "")
	hold := client.acquire("held throughout")

	c.updateUnderLoad(t, []update{{current, auth}, {d59d7776, auth}}, func(t *testing.T, i int, u update) {
		c.restartReplica(t, i, u)
		client.must("Validate", hold)
		c[i].requireSees(hold)
		c[i].requireAuthentication(auth)
		c[i].awaitProbe()
	})
	c.awaitMembers(t)
}

// requireAuthentication checks that the process has not ignored its secret.
func (p *process) requireAuthentication(auth protocol.Auth) {
	p.t.Helper()
	want := "none"
	if len(auth.Secrets) > 0 {
		want = "secret"
	}
	require.Equal(p.t, want, ask[string](p, "PeerAuthentication", none))
}
