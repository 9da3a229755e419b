package members_test

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// An address gets a few ids at once, and then one in each pause. Repeated requests and other addresses are not limited.
func TestAdmissionRate(t *testing.T) {
	runListed(t, 1, 1, func(t *testing.T, c *listed) {
		const interval = members.ElectionTimeoutsPerAdmission * electionTimeout
		m, next := c.machines[5], uint64(6)
		admitted := func(m *machine) {
			t.Helper()
			for range 2 {
				a := c.ask(1, m)
				require.Equal(t, next, a.Replica, a.Reason)
			}
			next++
		}
		for range members.AdmissionBurst {
			c.wipe(m)
			admitted(m)
		}
		for range 2 {
			c.wipe(m)
			simtest.Elapse(interval - electionTimeout)
			require.Contains(t, c.ask(1, m).Reason, "too often, and is limited to one new id every "+interval.String())
			require.NotContains(t, simtest.PairedIn(c.machines[1].node), next)
			simtest.Elapse(electionTimeout + time.Millisecond)
			admitted(m)
		}
		c.wipe(c.machines[4])
		admitted(c.machines[4])
	})
}

// A copy of a directory from before its admission gets no id once the original has started, voted or been removed.
func TestAdmissionOfASpentDiskID(t *testing.T) {
	runListed(t, 1, 3, func(t *testing.T, c *listed) {
		m, spent := c.machines[5], raft.JoinResponse{DiskIDUsed: true}
		c.Alter(func() { c.Unmet = 6 }) // which keeps it from its vote
		c.replace(1, m)
		c.crash(m)
		require.False(t, c.votes()[0][6])
		require.Equal(t, spent, c.ask(2, m))

		c.Alter(func() { c.Unmet = 0 })
		c.start(m)
		c.requireVoters(1, 2, 3, 4, 6)
		c.crash(m)
		require.Equal(t, spent, c.ask(2, m))

		require.NoError(t, c.machines[1].node.Admin().RemoveReplica(simtest.Soon(t), 6))
		require.Equal(t, spent, c.ask(2, m))
		c.replace(2, m)
		c.requireVoters(1, 2, 3, 4, 7)
	})
}

// The address of a member that is heard is not given away.
func TestAdmissionWaitsForSilence(t *testing.T) {
	runListed(t, 1, 1, func(t *testing.T, c *listed) {
		twin := &machine{address: simlog.Address(5)}
		c.wipe(twin)
		require.Contains(t, c.ask(1, twin).Reason, "replica 5, which had this address, must first be silent")
		require.NotContains(t, simtest.PairedIn(c.machines[1].node), uint64(6))
		c.requireVoters(1, 2, 3, 4, 5)
	})
}

// Two members admit at once, and may propose the same id. One storage gets it, and the other the next one.
func TestAdmissionsRaceForAnID(t *testing.T) {
	runListed(t, 1, 1, func(t *testing.T, c *listed) {
		c.wipe(c.machines[4])
		c.wipe(c.machines[5])
		c.Alter(func() { c.Faults.Delay = 20 * time.Millisecond })
		var asking sync.WaitGroup
		for _, id := range []uint64{4, 5} {
			asking.Go(func() { c.ask(id-3, c.machines[id]) })
		}
		asking.Wait()
		require.ElementsMatch(t, []uint64{6, 7}, []uint64{c.ask(3, c.machines[4]).Replica, c.ask(3, c.machines[5]).Replica})
	})
}

// The member that paired an id may crash before it adds it. That id stays with its storage.
func TestAdmittedIDCannotBeAddedByHand(t *testing.T) {
	runListed(t, 1, 3, func(t *testing.T, c *listed) {
		m, admin := c.machines[5], c.machines[1].node.Admin()
		c.wipe(m)
		c.pair(pairOf(6, m.disk.Storage))
		require.ErrorIs(t, admin.AddReplica(simtest.Soon(t), 6, simlog.Address(6)), quorumlock.ErrUsedReplica)
		err := admin.ReplaceReplica(simtest.Soon(t), quorumlock.Replacement{Dead: 5, ID: 6, Address: m.address})
		require.ErrorIs(t, err, quorumlock.ErrUsedReplica)
		c.requireVoters(1, 2, 3, 4, 5)
		require.Equal(t, raft.JoinResponse{Replica: 6, Replaces: []uint64{5}}, c.ask(2, m))
	})
}

// Nobody is added once the log has no room for a pair.
func TestAdmissionAtMaxBindings(t *testing.T) {
	testenv.SkipSlow(t)
	runListed(t, 1, 1, func(t *testing.T, c *listed) {
		var bindings []wire.Command
		for id := uint64(1); id < wire.MaxDiskBindings; id++ {
			bindings = append(bindings, pairOf(id, simlog.Storage(id)))
		}
		for _, id := range []uint64{4, 5} {
			c.crash(c.machines[id])
			c.machines[id].disk = simlog.Disk{Storage: simlog.Storage(id << 32)}
		}
		c.pair(bindings...)
		require.EqualValues(t, wire.MaxDiskBindings, c.ask(1, c.machines[4]).Replica)
		require.Contains(t, c.ask(1, c.machines[5]).Reason, "used up its replica ids")
		err := c.machines[1].node.Admin().AddReplica(simtest.Soon(t), wire.MaxDiskBindings+1, simlog.Address(6))
		require.ErrorIs(t, err, quorumlock.ErrMember)
		require.ErrorContains(t, err, "used up its replica ids")
	})
}

// No empty directory gets the id of a client.
func TestAdmissionAfterTheHighestID(t *testing.T) {
	runListed(t, 1, 1, func(t *testing.T, c *listed) {
		require.NoError(t, c.machines[1].node.Admin().AddReplica(simtest.Soon(t), sessions.FirstClient-1, simlog.Address(6)))
		c.wipe(c.machines[5])
		require.Contains(t, c.ask(1, c.machines[5]).Reason, "used up its replica ids")
	})
}

func pairOf(id uint64, diskID [16]byte) wire.Command {
	return wire.Command{Op: wire.BindDisk, Replica: id, Extras: &wire.Extras{Key: diskID}}
}

// pair has replica 1 put pairs into the log of the first group.
func (c *listed) pair(bindings ...wire.Command) {
	for some := range slices.Chunk(bindings, 256) {
		probe.Parts(c.machines[1].node).Local.Groups[0].ProposeCommands(some...)
	}
}
