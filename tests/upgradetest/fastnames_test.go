//go:build unix

package upgradetest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// In a7f6501, names under fast/ were strict locks like any other.

func TestStoredFastNames(t *testing.T) {
	t.Parallel()
	c := newCluster(t, protocol.Replica{Groups: 4, TTL: backupTTL}, 1)
	c.start(t, a7f6501)
	old := c[0]
	var token uint64
	for range 500 { // so that its group is far ahead of the others
		token = old.nextToken("fast/x")
	}
	old.must("Acquire", protocol.Request{Name: "fast/delayed", LockDelay: time.Hour})
	old.must("Release", ask[protocol.Hold](old.process, "Acquire", protocol.Request{Name: "fast/kept", MinHold: time.Hour}))
	restored := restore(t, old, current)
	c.start(t, current)
	c.awaitMaxLevel()
	for from, r := range map[string]*replica{"directory": c[0], "backup": restored[0], "backup of the directory": restored[1]} {
		assert.Greater(t, r.nextToken("fast/x"), token, from)
		for _, name := range []string{"fast/delayed", "fast/kept"} {
			assert.Zero(t, ask[protocol.Hold](r.process, "Acquire", protocol.Request{Name: name, Try: true}), from)
		}
	}
}

func TestStoredFastNamesBecomeFree(t *testing.T) {
	t.Parallel()
	const blocked = 4 * time.Second
	for _, request := range []protocol.Request{{Name: "fast/delayed", LockDelay: blocked}, {Name: "fast/kept", MinHold: blocked}} {
		c := newCluster(t, protocol.Replica{Groups: 4}, 1)
		c.start(t, a7f6501)
		before := time.Now()
		hold := ask[protocol.Hold](c[0].process, "Acquire", request)
		if request.MinHold > 0 {
			c[0].must("Release", hold)
		}
		c.kill()
		c.start(t, current)
		c.awaitMaxLevel()
		assert.Greater(t, c[0].acquire(hold.Name).Token, hold.Token, hold.Name)
		assert.GreaterOrEqual(t, time.Since(before), blocked, hold.Name)
		c.kill()
	}
}

// The feature level rises without a frozen replica, whose process may still rely on its locks.
func TestFrozenHolderOfAFastName(t *testing.T) {
	t.Parallel()
	c := newCluster(t, protocol.Replica{Groups: 4}, 1, 2, 3)
	majority, holder := c[:2], c[2]
	holder.TTL = 15 * time.Second
	c.start(t, a7f6501)
	hold := holder.acquire("fast/x")
	asked := time.Now()
	trusted := ask[time.Duration](holder.process, "Remaining", hold)
	require.NoError(t, holder.child.Pause())

	majority.kill()
	majority.start(t, current)
	majority.awaitMaxLevel()
	t.Logf("the fast tier began with %v of the holder's lease left", trusted-time.Since(asked))
	next := c[0].acquire(hold.Name)
	require.GreaterOrEqual(t, time.Since(asked), trusted, "granted while the frozen process could rely on it")
	require.Greater(t, next.Token, hold.Token)
}
