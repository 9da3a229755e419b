package nettest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

// list gives all replicas the addresses of these as Peers, from their next start.
func (c *cluster) list(listed ...*replica) {
	c.each(func(r *replica) { r.options.Peers = addresses(listed) })
}

// part returns the cluster of the first replicas.
func (c *cluster) part(size int) *cluster {
	return &cluster{t: c.t, net: c.net, replicas: c.replicas[:size]}
}

func addresses(replicas []*replica) (all []string) {
	for _, r := range replicas {
		all = append(all, r.options.Address)
	}
	return all
}

// restart waits for readiness, as a rolling update does.
func (r *replica) restart() {
	r.t.Helper()
	r.stop()
	r.start()
	require.NoError(r.t, r.Ready(r.within(30*election)))
}

func (r *replica) voters() []string { return slices.Sorted(maps.Values(r.Status().Voters)) }

func (r *replica) awaitWarning(text string) {
	r.t.Helper()
	await(r.t, 15*election, func() error {
		if !strings.Contains(r.warnings(), text) {
			return fmt.Errorf("%s warns of %q, and not of %q", r.name, r.warnings(), text)
		}
		return nil
	})
}

// A rolling update without persistent disks changes the list. It keeps the voters that it began with.
func TestResizingWithoutDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 5)
		three, extra := c.part(3), c.replicas[3:]
		roll := func(voters []*replica) {
			three.each(func(r *replica) {
				r.wipe()
				r.restart()
				require.Equal(t, addresses(voters), r.voters())
			})
		}
		c.list(three.replicas...)
		first := three.up().replicas[0]

		c.list(c.replicas...)
		roll(three.replicas)
		first.awaitWarning("start a replica there")
		for _, r := range extra {
			r.start()
		}
		c.awaitHealthy(30 * election)

		three.list(three.replicas...)
		roll(c.replicas)
		first.awaitWarning("stop it")
		for _, r := range extra {
			r.stop()
		}
		three.awaitHealthy(15 * election)
		time.Sleep(4 * election)
		require.Empty(t, first.warnings())
	})
}

// A fourth voter raises the quorum to three, which the loss of the newcomer would take away for good.
func TestNewcomerDoesNotRaiseTheQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 5)
		c.list(c.replicas[:3]...)
		c.each(func(r *replica) { r.host.SetRoundTrip(election / 20) })
		leader, followers := c.part(3).up().roles()
		c.list(c.replicas...)
		newcomer := followers[0]
		newcomer.wipe()
		newcomer.start()
		require.Eventually(t, func() bool {
			return leader.Status().Voters[newcomer.Status().ReplicaID] != ""
		}, 30*election, election/100)
		newcomer.wipe()
		leader.requireLocks(10 * election)
	})
}

func TestGrowingWaitsForALostVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 5)
		c.list(c.replicas[:3]...)
		c.part(3).up()
		c.list(c.replicas...)
		c.part(3).each((*replica).restart)
		lost, newcomer := c.replicas[2], c.replicas[3]
		lost.wipe()
		time.Sleep(10 * election)
		newcomer.start()
		newcomer.awaitSummary("another voter would raise the quorum while replica 3 is unreachable")
		newcomer.wipe()
		c.replicas[0].requireLocks(10 * election)

		for _, r := range c.replicas[2:] {
			r.start()
		}
		c.awaitHealthy(time.Minute)
	})
}

// A fourth vote beside the voter that leaves would make the successor ready, and the next lost disk fatal.
func TestSuccessorWaitsForTheVoterThatItReplaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 4)
		next, from, to := c.replicas[1], c.replicas[2], c.replicas[3]
		c.list(c.replicas[:3]...)
		c.part(3).up()
		c.list(c.replicas[0], next, to)
		c.part(2).each((*replica).restart)
		to.start()
		to.awaitSummary("still runs at " + from.options.Address + ": stop it")
		from.stop()
		require.NoError(t, to.Ready(to.within(30*election)))
		require.Len(t, to.voters(), 3)
		next.wipe()
		next.restart()
	})
}

func TestShrinkingWaitsForEveryList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 5)
		c.each(func(r *replica) { r.options.Groups = 2 })
		three, first, last := c.up().part(3), c.replicas[0], c.replicas[2]
		c.list(three.replicas...)
		first.restart()
		c.replicas[1].restart()
		c.replicas[3].stop()
		c.replicas[4].stop()
		first.awaitWarning("restart the replica at " + last.options.Address)
		time.Sleep(10 * election)
		require.Len(t, first.voters(), 5)

		last.restart()
		three.awaitHealthy(20 * election)
		last.stop()
		for i := range 8 {
			first.hold(fmt.Sprint(i))
		}
	})
}

// Status shows the first group, so its three voters must mean that no other group counts a stopped one.
func TestShrinkingIsDoneWhenStatusSaysSo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 5)
		c.each(func(r *replica) {
			r.options.Groups = 4
			r.host.SetRoundTrip(election / 10)
		})
		three, first := c.up().part(3), c.replicas[0]
		c.list(three.replicas...)
		three.each((*replica).restart)
		c.replicas[3].stop()
		c.replicas[4].stop()
		require.Eventually(t, func() bool { return len(first.voters()) == 3 }, 60*election, election/100)
		first.wipe()
		first.restart()
	})
}

// Nobody could remove the unlisted voters once they are stopped, so Status must not advise that.
func TestShrinkingBelowAQuorumNamesTheCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 3).up()
		first := c.replicas[0]
		c.list(first)
		first.restart()
		first.awaitWarning("quorumlock members remove")
		require.NotContains(t, first.warnings(), "stop it")
	})
}

// An unlisted voter may be on its way to the new address. It is replaced only if an empty directory comes there instead.
func TestChangingAnAddress(t *testing.T) {
	for _, keepsDisk := range []bool{true, false} {
		t.Run(fmt.Sprint("keeps its disk: ", keepsDisk), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, newNetwork(), "production", 4)
				from, to := c.replicas[2], c.replicas[3]
				c.list(c.replicas[:3]...)
				c.part(3).up()
				id := from.Status().ReplicaID
				after := &cluster{t: t, net: c.net, replicas: []*replica{c.replicas[0], c.replicas[1], to}}
				c.list(after.replicas...)
				c.part(2).each((*replica).restart)
				from.stop()
				time.Sleep(15 * election)
				if keepsDisk {
					to.options.Dir = from.options.Dir
				}
				to.restart()
				require.Equal(t, addresses(after.replicas), to.voters())
				require.Equal(t, keepsDisk, to.Status().ReplicaID == id)
			})
		})
	}
}

func TestHealingInSwappedZones(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 5)
		for i, zone := range []string{"a", "a", "b", "b", "c"} {
			c.replicas[i].options.Zone = zone
		}
		x, y := c.up().replicas[0], c.replicas[2]
		x.wipe()
		y.wipe()
		x.options.Zone, y.options.Zone = "b", "a"
		x.start()
		y.start()
		c.awaitHealthy(30 * election)
	})
}

func TestOldDiskReturnsDuringItsRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 3)
		c.each(func(r *replica) {
			r.options.Groups = 4
			r.host.SetRoundTrip(election / 20)
		})
		leader, followers := c.up().roles()
		r := followers[0]
		volume, id := r.options.Dir, r.Status().ReplicaID
		r.wipe()
		r.start()
		require.Eventually(t, func() bool { return leader.Status().Voters[id] == "" }, 30*election, election/100)
		r.stop()
		r.options.Dir = volume
		r.start()
		require.ErrorIs(t, r.Ready(r.within(30*election)), quorumlock.ErrRemoved)
		r.wipe()
		r.restart()
	})
}

func TestRemovedReplicaIsNotReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader, followers := newCluster(t, newNetwork(), "production", 3).up().roles()
		removed := followers[0]
		require.NoError(t, leader.Admin().RemoveReplica(leader.within(10*election), removed.Status().ReplicaID))
		require.Eventually(t, func() bool { return removed.Status().Err != nil }, 10*election, election/10)
		require.False(t, removed.Status().Ready)
	})
}

// Most addresses answer as replicas, but one of those has neither a vote nor a log.
func TestEveryReplicaSaysThatTheMajorityIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 5)
		c.each(func(r *replica) { r.host.SetRoundTrip(election / 20) })
		leader, followers := c.up().roles()
		admitted := followers[0]
		admitted.wipe()
		followers[1].wipe()
		admitted.start()
		require.Eventually(t, func() bool { return admitted.Status().ReplicaID != 0 }, 30*election, election/100)
		leader.wipe()
		leader.start()
		followers[1].start()
		time.Sleep(10 * election)
		c.each(func(r *replica) {
			health := r.Status().Health
			require.Equal(t, quorumlock.HealthNoMajority, health.Level, "%s: %v", r.name, health)
			require.Contains(t, health.Summary, "quorumlock backup", r.name)
		})
	})
}
