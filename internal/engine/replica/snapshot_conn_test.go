package replica

import (
	"maps"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

func TestSnapshotCarriesOnlyTheLatestRemovals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSimulatedReplicas(t, 1, snapshotEvery(5), func(o *Config) { o.RememberedIDs = 2 })
		c.openAll()
		c.leader()
		for id := uint64(2); id <= 5; id++ {
			c.addNonVoter(id)
			c.close(id)
			c.changeSoon(1, raft.Change{Kind: raft.RemoveMember, Replica: id}, func(m raft.Membership) bool { return m.Member(id) == nil })
		}
		c.running[1].proposeSome()
		c.settle()
		c.addNonVoter(6)
		require.Equal(t, []uint64{4, 5}, slices.Sorted(maps.Keys(c.membershipSoon(6).Removed)))
	})
}
