//go:build unix

package upgradetest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// A client holds one lock through a whole rolling update from the last release and its rollback, so the lock outlives two sets of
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
			c.start(t, lastRelease)
			id := c.awaitVoters(t)
			c[0].requireAuthentication(auth.old)
			updates := []update{{current, auth.updated}, {lastRelease, auth.old}}

			// The client has no DNS to follow, so it gets the addresses of the successors in advance.
			var successors cluster
			for i := range len(updates) * len(c) {
				successors = append(successors, newReplica(t, c[0].Replica, uint64(len(c)+1+i)))
			}
			client, _ := connect(t, lastRelease, slices.Concat(c, successors), "")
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
func TestLockOutlastsUpdateAndRollbackOfReplicas(t *testing.T) {
	t.Parallel()
	options := protocol.Replica{Groups: 1, Auth: protocol.Auth{Secrets: []string{strings.Repeat("a", 32)}}}
	t.Run("Peers", func(t *testing.T) {
		t.Parallel()
		bootstrapFromPeers(t, lastRelease, options).holdThroughRestarts(t)
	})
	t.Run("Members", func(t *testing.T) {
		t.Parallel()
		c := newCluster(t, options, 1, 2, 3)
		c.start(t, lastRelease)
		c.awaitMaxLevel()
		c.holdThroughRestarts(t)
	})
}

// The two releases give the slots different owners. A busy client of each holds a lock in every slot while the slots move.
func TestFastLocksOutlastUpdateAndRollback(t *testing.T) {
	t.Parallel()
	const electionTimeout = 2 * time.Second // a fast lease is only a few of these, and the machine may be busy
	c := newCluster(t, protocol.Replica{Groups: 1, ElectionTimeout: electionTimeout, TTL: 10 * electionTimeout}, 1, 2, 3)
	c.start(t, lastRelease)
	c.awaitMaxLevel()
	load, holds := newCallers(t), make(map[*process][]protocol.Hold)
	for i, version := range []*release{lastRelease, current} {
		client, _ := connect(t, version, c, "")
		holds[client] = append(holds[client], client.acquire(fmt.Sprint("strict/", i)))
		for slot := range shard.Slots {
			holds[client] = append(holds[client], client.acquire(simtest.NameInSlot(slot, i)))
		}
		load.start(client, "fast/contended")
	}
	for _, version := range []*release{current, lastRelease} {
		for i, r := range c {
			r.restart(t, version)
			since := time.Now()
			for client, own := range holds {
				load.awaitProgress(since, client, "fast/contended")
				for _, hold := range own {
					client.must("Validate", hold)
					c[i].requireSees(hold)
				}
			}
		}
	}
	load.audit()
}

// holdThroughRestarts updates a cluster of the last release and rolls it back, while a client of that release holds a lock.
func (c cluster) holdThroughRestarts(t *testing.T) {
	auth := c[0].Auth
	c[0].requireAuthentication(auth)
	client, _ := connect(t, lastRelease, c, "")
	hold := client.acquire("held throughout")

	c.updateUnderLoad(t, []update{{current, auth}, {lastRelease, auth}}, func(t *testing.T, i int, u update) {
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
