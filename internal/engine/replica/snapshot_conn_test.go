package replica

import (
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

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

func TestSnapshotPace(t *testing.T) {
	sender, receiver := newTransportEnd(t, 1), newTransportEnd(t, 2)
	sender.registry.membersOption[2] = receiver.addr
	conn, err := sender.GetSnapshotConnection(t.Context(), "2")
	require.NoError(t, err)
	defer conn.Close()
	start := time.Now()
	for id := range uint64(3) {
		require.NoError(t, conn.SendChunk(snapshotPart(1, id+1)))
	}
	require.Greater(t, time.Since(start), 60*time.Millisecond, "two chunks of 2 MiB at 64 MiB a second")
}
