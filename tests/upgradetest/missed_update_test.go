//go:build unix

package upgradetest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// The first update may also be the one that upgrades the library, so the host that has missed it runs the last release.
func TestSecondUpdateStopsAtAHostOfTheLastRelease(t *testing.T) {
	t.Parallel()
	a, b := strings.Repeat("a", 32), strings.Repeat("b", 32)
	onlyA, both, onlyB := protocol.Auth{Secrets: []string{a}}, protocol.Auth{Secrets: []string{a, b}}, protocol.Auth{Secrets: []string{b}}
	for name, updates := range map[string][3]update{
		"a rotation":                    {{lastRelease, onlyA}, {current, both}, {current, onlyB}},
		"a rotation that upgrades last": {{lastRelease, onlyA}, {lastRelease, both}, {current, onlyB}},
		"a first secret":                {{lastRelease, protocol.Auth{}}, {current, protocol.Auth{Secrets: []string{a}, AllowPlaintext: true}}, {current, onlyA}},
	} {
		before, first, second := updates[0], updates[1], updates[2]
		options := protocol.Replica{Groups: 1, Auth: before.auth}
		t.Run("Discover/"+name, func(t *testing.T) {
			t.Parallel()
			c := newInstances(t, options)
			c.start(t, before.version)
			c.awaitVoters(t)
			c.missFirstUpdate(t, before, first, second, func() { c.awaitVoters(t) })
		})
		t.Run("Peers/"+name, func(t *testing.T) {
			t.Parallel()
			c := bootstrapFromPeers(t, before.version, options)
			c.missFirstUpdate(t, before, first, second, func() { c.awaitMembers(t) })
		})
	}
}

// missFirstUpdate leaves c[0] out of the first update, and checks that the second stops until c[0] has had the first.
func (c cluster) missFirstUpdate(t *testing.T, before, first, second update, settle func()) {
	for i, u := range []update{before, first, first} {
		c[i].Auth = u.auth
	}
	missed := c[0]
	c[1].restart(t, first.version)
	settle()
	c[2].restart(t, first.version)
	settle()
	missed.restart(t, before.version) // it gives up the leadership, with which it would stop the update by itself
	settle()
	hold := missed.acquire("held by the host")

	next := c[1]
	if ask[bool](next.process, "Leads", none) {
		next = c[2]
	}
	next.shutdown()
	next.Auth = second.auth
	require.NoError(t, next.open(t, second.version))
	testenv.Eventually(t, fmt.Sprint("the probe names ", missed.Address), func() bool {
		failure := ask[string](next.process, "Probe", none)
		require.NotEmpty(t, failure, "the probe has passed")
		return strings.Contains(failure, missed.Address) && strings.Contains(failure, "Stop the update")
	})
	missed.must("Validate", hold)

	c.restartReplica(t, 0, first)
	next.awaitProbe()
}

func (p *process) awaitProbe() {
	p.t.Helper()
	testenv.Eventually(p.t, p.name+" passes its probe", func() bool { return ask[string](p, "Probe", none) == "" })
}
