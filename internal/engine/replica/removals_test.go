package replica

import (
	"encoding/binary"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A replica that never sees its removal from one group commit is told by its peers, also after all have restarted,
// and remains a voter of the other group.
func TestReplicaLearnsOfAMissedRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSimulatedReplicas(t, 3, func(o *Config) { o.Groups = 2 })
		c.openAll()
		c.membershipSoon(3)
		learns := func() {
			t.Helper()
			shards := c.running[3].host.(*Replica).shards
			testenv.Eventually(t, "it knows that it left the first group", func() bool {
				_, err := shards[0].Membership(t.Context())
				return errors.Is(err, raft.ErrRemovedFromGroup)
			})
			testenv.Eventually(t, "it votes in the second group", func() bool {
				m, err := shards[1].Membership(t.Context())
				return err == nil && m.IsVoter(3)
			})
		}
		c.close(3)
		c.changeSoon(1, raft.Change{Kind: raft.RemoveMember, Replica: 3}, func(m raft.Membership) bool { return m.Removed[3] })
		c.settle()
		c.open(3)
		learns()

		for id := range c.options {
			c.close(id)
		}
		c.openAll()
		learns()
	})
}

func TestMalformedRemovalChangesNothing(t *testing.T) {
	first := func() []byte { return binary.BigEndian.AppendUint64(nil, 1) }
	for name, payload := range map[string][]byte{
		"truncated":     append(first(), 0),
		"shard zero":    binary.BigEndian.AppendUint64(first(), 0),
		"unknown shard": binary.BigEndian.AppendUint64(first(), 3),
	} {
		w := &raftTransport{shardCount: 2, registry: &registry{removedFrom: make(map[uint64]bool)}}
		require.ErrorIs(t, w.receive(2, kindRemoved, payload), errInvalidMessage, name)
		require.Zero(t, w.registry.removedCount(), name)
	}
}
