//go:build unix

package upgradetest

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// An update gives all processes a version and credentials, one after the other.
type update struct {
	version *release
	auth    protocol.Auth
}

// Each case begins with plaintext processes of the last release.
func TestAuthenticationChangesUnderLoad(t *testing.T) {
	t.Parallel()
	a, b := strings.Repeat("a", 32), strings.Repeat("b", 32)
	ca, certificates := testcluster.NewCA(t, "ca"), t.TempDir()
	testcluster.WriteTLS(t, certificates, testca.Hosts("127.0.0.1"), ca, ca)
	for name, updates := range map[string][]update{
		"a secret, another and none": {
			{current, protocol.Auth{Secrets: []string{a}, AllowPlaintext: true}},
			{current, protocol.Auth{Secrets: []string{a}}},
			{current, protocol.Auth{Secrets: []string{a, b}}},
			{current, protocol.Auth{Secrets: []string{b}}},
			{current, protocol.Auth{Secrets: []string{b}, AllowPlaintext: true}},
			{lastRelease, protocol.Auth{}},
		},
		"certificates": {
			{current, protocol.Auth{TLSDir: certificates, AllowPlaintext: true}},
			{lastRelease, protocol.Auth{TLSDir: certificates}}, // the release's own TLS works with both neighbors
			{current, protocol.Auth{TLSDir: certificates, Secrets: []string{a}}},
		},
	} {
		t.Run("Discover/"+name, func(t *testing.T) {
			t.Parallel()
			c := newInstances(t, protocol.Replica{Groups: 1})
			c.start(t, lastRelease)
			id := c.awaitVoters(t)
			c.updateUnderLoad(t, updates, c.replaceInstance)
			require.Equal(t, id, c.awaitVoters(t), "a new cluster was founded")
		})
		t.Run("Peers/"+name, func(t *testing.T) {
			t.Parallel()
			c := bootstrapFromPeers(t, lastRelease, protocol.Replica{Groups: 1})
			c.updateUnderLoad(t, updates, c.restartReplica)
			c.awaitMembers(t)
		})
	}
}

// updateUnderLoad applies the updates while all processes contend for locks. Each process also holds one lock from its
// start until it is replaced.
func (c cluster) updateUnderLoad(t *testing.T, updates []update, replace func(*testing.T, int, update)) {
	load, contended := newCallers(t), []string{"a", "b"}
	holds := make([]protocol.Hold, len(c))
	startLocking := func(i int) {
		holds[i] = c[i].acquire("held by " + c[i].Address)
		load.start(c[i].process, contended...)
	}
	for i := range c {
		startLocking(i)
	}
	for _, u := range updates {
		for i := range c {
			replace(t, i, u)
			startLocking(i)
			since := time.Now()
			for j, r := range c {
				load.awaitProgress(since, r.process, contended...)
				r.must("Validate", holds[j])
			}
		}
	}
	load.audit()
}

// replaceInstance replaces an instance with a successor at a new address.
func (c cluster) replaceInstance(t *testing.T, i int, u update) {
	successor := newReplica(t, c[i].Replica, c[i].ID+uint64(len(c)))
	successor.Auth = u.auth
	c.replaceWith(t, i, successor, u.version)
}

// replaceWith starts a successor, and shuts the instance down once the successor is ready.
func (c cluster) replaceWith(t *testing.T, i int, successor *replica, version *release) {
	append(cluster{successor}, c...).list(t)
	cluster{successor}.start(t, version)
	c[i].shutdown()
	c[i] = successor
	c.list(t)
}

func (c cluster) restartReplica(t *testing.T, i int, u update) {
	c[i].Auth = u.auth
	c[i].restart(t, u.version)
}
