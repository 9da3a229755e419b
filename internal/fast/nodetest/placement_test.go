package fast_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

const consolidationInterval = limits.SlotIdleElectionTimeouts * quorumlock.DefaultElectionTimeout

func holdInEachSlot(t *testing.T, n *quorumlock.Node) (holds []*quorumlock.Hold) {
	for slot := range shard.Slots {
		holds = append(holds, simtest.Acquired(t, n, simtest.NameInSlot(slot, 0)))
	}
	return holds
}

// requireOneOwner checks that a replica owns all slots, and that the holds still exclude a rival.
func requireOneOwner(t *testing.T, owner uint64, holds []*quorumlock.Hold, rival *quorumlock.Node) {
	t.Helper()
	synctest.Wait()
	for slot := range shard.Slots {
		require.Equal(t, owner, simtest.SlotOwner(rival, slot), "slot %d", slot)
	}
	for _, h := range holds {
		require.NoError(t, h.Validate(simtest.Soon(t)))
		_, err := rival.TryAcquire(simtest.Soon(t), h.Name())
		require.ErrorIs(t, err, quorumlock.ErrHeld)
	}
}

func TestTierBeginsAtAFollowerAndStaysThere(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		require.EqualValues(t, 1, nodes[4].Status().Groups[0].Leader)
		simtest.Acquired(t, nodes[4], simtest.NameInSlot(0, 1))
		s.Alter(func() { s.Lead(2) })
		synctest.Wait()
		holds := holdInEachSlot(t, nodes[4])
		requireOneOwner(t, 2, holds, nodes[5])
		simtest.Elapse(3 * consolidationInterval)
		requireOneOwner(t, 2, holds, nodes[5])
	})
}

// Each move of the tier also moves all busy clients, so a replica that returns gets nothing back.
func TestTierMovesAsAWholeAndDoesNotReturn(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		holds := append(holdInEachSlot(x.t, x.nodes[4]), x.hold)
		require.NoError(x.t, x.nodes[1].Shutdown(x.ctx))
		synctest.Wait()
		successor := simtest.SlotOwner(x.nodes[5], 0)
		requireOneOwner(x.t, successor, holds, x.nodes[5])
		x.nodes[1] = x.Open(x.t, x.options[1])
		require.NoError(x.t, x.nodes[1].Ready(x.ctx))
		simtest.Elapse(3 * consolidationInterval)
		requireOneOwner(x.t, successor, holds, x.nodes[5])
	})
}

func TestSlotsOfSeveralOwnersAreConsolidated(t *testing.T) {
	for name, c := range map[string]struct {
		owners [shard.Slots]uint64
		want   uint64
	}{
		"at the owner of the most": {[shard.Slots]uint64{1, 2, 3, 3, 3, 4, 5, 5}, 3},
		"at a follower in a tie":   {[shard.Slots]uint64{2, 2, 2, 2, 5, 5, 5, 5}, 5},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
				s.Alter(func() { s.Lead(2) })
				for slot, owner := range c.owners {
					simtest.TakeSlot(t, nodes[owner], slot)
				}
				holds := holdInEachSlot(t, nodes[4])
				simtest.Elapse(consolidationInterval + 2*quorumlock.DefaultElectionTimeout)
				requireOneOwner(t, c.want, holds, nodes[1])
			})
		})
	}
}
