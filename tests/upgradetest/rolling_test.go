//go:build unix

package upgradetest

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	for _, groups := range []int{1, 4} {
		t.Run(fmt.Sprint("groups=", groups), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, protocol.Replica{Groups: groups, SnapshotEntries: snapshotEntries}, 1, 2, 3)
			c.start(t, lastRelease)
			upgradeUnderLoad(t, c)
		})
	}
}

// upgradeUnderLoad upgrades one replica after the other while all of them lock. The first one is rolled back once.
func upgradeUnderLoad(t *testing.T, c cluster) {
	strict := []string{"a", "b"}
	all := append([]string{"fast/a"}, strict...)
	level := c[0].levels().Max // of the last release; another replica may already be current
	for _, r := range c {
		testenv.Eventually(t, "the feature level rises on "+r.name, func() bool { return r.levels().InForce == level })
	}
	load := newCallers(t)
	progress := func(names []string) {
		since := time.Now()
		for _, r := range c {
			load.awaitProgress(since, r.process, names...)
		}
	}
	for _, r := range c {
		load.start(r.process, all...)
	}
	progress(all)

	restart := func(i int, version *release) {
		r, other := c[i], c[(i+1)%len(c)]
		require.Equal(t, level, other.levels().InForce, "the level waits for the last replica")
		hold := other.acquire("held")
		r.restart(t, version)
		load.start(r.process, all...)
		progress(strict)
		r.requireSees(hold)
		other.must("Validate", hold)
		other.must("Release", hold)
	}
	restart(0, current)
	restart(0, lastRelease)
	for i := range c {
		restart(i, current)
	}
	c.awaitMaxLevel()
	c.awaitMembers(t)
	progress(all)
	load.audit()
}
