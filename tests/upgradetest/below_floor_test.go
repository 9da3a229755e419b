//go:build unix

package upgradetest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// A cluster of the last release is below level 11, since one of its five members has never started.
func TestRollingUpdateOfAClusterBelowLevel11(t *testing.T) {
	t.Parallel()
	all := newCluster(t, protocol.Replica{Groups: 2, SnapshotEntries: snapshotEntries}, 1, 2, 3, 4, 5)
	c := all[:4]
	c.start(t, lastRelease)
	require.Less(t, c[0].levels().InForce, 11)
	load := newCallers(t)
	both := []string{"a", "fast/a"}
	var clients []*process
	var holds []protocol.Hold
	for _, r := range c {
		load.start(r.process, both...)
	}
	addClients := func() {
		for _, v := range []*release{lastRelease, current} {
			p, _ := connect(t, v, c, "")
			clients, holds = append(clients, p), append(holds, p.acquire("held/"+v.name))
			load.start(p, both...)
			load.awaitProgress(time.Now(), p, both...)
		}
	}
	for _, v := range []*release{current, lastRelease} {
		for i, r := range c {
			other := c[(i+1)%len(c)]
			hold := other.acquire("held")
			r.restart(t, v)
			load.start(r.process, both...)
			if clients == nil { // the cluster admits clients only at the raised level
				addClients()
			}
			since := time.Now()
			for _, r := range c {
				load.awaitProgress(since, r.process, both...)
				require.Equal(t, 11, r.levels().InForce)
			}
			for j, p := range clients {
				load.awaitProgress(since, p, both...)
				p.must("Validate", holds[j])
				r.requireSees(holds[j])
			}
			r.requireSees(hold)
			other.must("Release", hold)
		}
	}
	all[4:].start(t, lastRelease)
	all.awaitMembers(t)
	load.audit()
}
