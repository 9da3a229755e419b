package members_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// Replica 2 moves to the address of the lost replica 1. The newcomer at its former address takes the vote of 1, and leaves 2.
func TestHealingAfterAMove(t *testing.T) {
	runListed(t, 1, 3, func(t *testing.T, c *listed) {
		lost, vacated := c.machines[1], c.machines[2]
		c.crash(lost)
		lost.disk = vacated.disk
		c.wipe(vacated)
		a := c.ask(3, vacated)
		require.Equal(t, raft.JoinResponse{Replica: 6, Replaces: []uint64{2}}, a)
		c.start(lost)
		require.NoError(t, <-lost.ready)
		vacated.disk.Replica, vacated.disk.Replaces = a.Replica, a.Replaces
		c.start(vacated)
		require.NoError(t, <-vacated.ready)
		c.requireVoters(2, 3, 4, 5, 6)
		c.crash(lost) // a silent replica that has moved stays too
		c.requireVoters(2, 3, 4, 5, 6)
	})
}

// A free vote does not save the lost voter.
func TestHealingWithFreeVotes(t *testing.T) {
	runListed(t, 1, 3, func(t *testing.T, c *listed) {
		for _, id := range []uint64{4, 5} {
			c.crash(c.machines[id])
			require.NoError(t, c.machines[1].node.Admin().RemoveReplica(simtest.Soon(t), id))
		}
		c.replace(1, c.machines[3])
		c.requireVoters(1, 2, 6)
		c.replace(1, c.machines[4])
		c.requireVoters(1, 2, 6, 7)
		c.replace(1, c.machines[4])
		require.NoError(t, <-c.machines[4].ready)
		require.NotContains(t, c.votes()[2], uint64(7), "its predecessor is a member still")
		c.replace(1, c.machines[5])
		c.requireVoters(1, 2, 6, 8, 9)
	})
}

// A newcomer whose pair is missing in a group changes nothing in any, and is not ready.
func TestHealingWaitsForEveryGroup(t *testing.T) {
	runListed(t, 1, 3, func(t *testing.T, c *listed) {
		m := c.machines[5]
		c.wipe(m)
		a := c.ask(1, m)
		m.disk.Replica, m.disk.Replaces = a.Replica, a.Replaces
		before := c.votes()
		c.Alter(func() { c.Unmet = 6 }) // so only the first group has its pair
		c.start(m)
		simtest.Elapse(10 * electionTimeout)
		require.Equal(t, before, c.votes())
		require.Empty(t, m.ready)
		require.Contains(t, m.node.Status().Health.Summary, "waiting for promotion to voter")
		c.Alter(func() { c.Unmet = 0 })
		require.NoError(t, <-m.ready)
		c.requireVoters(1, 2, 3, 4, 6)
	})
}
