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
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// setPeers gives all replicas the addresses of these as Peers, from their next start.
func setPeers(c *testcluster.Cluster, listed ...*testcluster.Node) {
	c.Each(func(r *testcluster.Node) { r.Options.Peers = testcluster.Addresses(listed...) })
}

// upOnly starts the first replicas, and waits until they are healthy.
func upOnly(c *testcluster.Cluster, size int) *testcluster.Cluster {
	c.T.Helper()
	c.Start(c.Nodes[:size]...)
	c.AwaitHealthy(time.Minute)
	return c.Settle()
}

func each(replicas []*testcluster.Node, do func(*testcluster.Node)) {
	for _, r := range replicas {
		do(r)
	}
}

// restart waits for readiness, as a rolling update does.
func restart(r *testcluster.Node) {
	r.Cluster.T.Helper()
	r.Stop()
	r.Start()
	require.NoError(r.Cluster.T, r.Ready(testenv.Within(r.Cluster.T, 30*election)))
}

func voterAddresses(r *testcluster.Node) []string {
	return slices.Sorted(maps.Values(r.Status().Voters))
}

func awaitWarning(r *testcluster.Node, text string) {
	r.Cluster.T.Helper()
	testenv.Await(r.Cluster.T, 15*election, func() error {
		if !strings.Contains(r.Warnings(), text) {
			return fmt.Errorf("%s warns of %q, and not of %q", r.Hostname, r.Warnings(), text)
		}
		return nil
	})
}

// A rolling update without persistent disks changes the list. It keeps the voters that it began with.
func TestResizingWithoutDisks(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5))
		three, extra := c.Nodes[:3], c.Nodes[3:]
		roll := func(voters []*testcluster.Node) {
			each(three, func(r *testcluster.Node) {
				r.Wipe()
				restart(r)
				require.Equal(t, testcluster.Addresses(voters...), voterAddresses(r))
			})
		}
		setPeers(c, three...)
		first := upOnly(c, 3).Nodes[0]

		setPeers(c, c.Nodes...)
		roll(three)
		awaitWarning(first, "start a replica there")
		for _, r := range extra {
			r.Start()
		}
		c.AwaitHealthy(30 * election)

		each(three, func(r *testcluster.Node) { r.Options.Peers = testcluster.Addresses(three...) })
		roll(c.Nodes)
		awaitWarning(first, "stop it")
		for _, r := range extra {
			r.Stop()
		}
		c.AwaitHealthy(15 * election)
		time.Sleep(4 * election)
		require.Empty(t, first.Warnings())
	})
}

// A fourth voter raises the quorum to three, which the loss of the newcomer would take away for good.
func TestNewcomerDoesNotRaiseTheQuorum(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5))
		setPeers(c, c.Nodes[:3]...)
		c.Each(func(r *testcluster.Node) { r.Host.SetRoundTrip(election / 20) })
		leader, followers := upOnly(c, 3).Roles()
		setPeers(c, c.Nodes...)
		newcomer := followers[0]
		newcomer.Wipe()
		newcomer.Start()
		require.Eventually(t, func() bool {
			return leader.Status().Voters[newcomer.Status().ReplicaID] != ""
		}, 30*election, election/100)
		newcomer.Wipe()
		leader.RequireLocks(10 * election)
	})
}

func TestGrowingWaitsForALostVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5))
		setPeers(c, c.Nodes[:3]...)
		upOnly(c, 3)
		setPeers(c, c.Nodes...)
		each(c.Nodes[:3], restart)
		lost, newcomer := c.Nodes[2], c.Nodes[3]
		lost.Wipe()
		time.Sleep(10 * election)
		newcomer.Start()
		awaitSummary(newcomer, "another voter would raise the quorum while replica 3 is unreachable")
		newcomer.Wipe()
		c.Nodes[0].RequireLocks(10 * election)

		for _, r := range c.Nodes[2:] {
			r.Start()
		}
		c.AwaitHealthy(time.Minute)
	})
}

// A fourth vote beside the voter that leaves would make the successor ready, and the next lost disk fatal.
func TestSuccessorWaitsForTheVoterThatItReplaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(4))
		next, from, to := c.Nodes[1], c.Nodes[2], c.Nodes[3]
		setPeers(c, c.Nodes[:3]...)
		upOnly(c, 3)
		setPeers(c, c.Nodes[0], next, to)
		each(c.Nodes[:2], restart)
		to.Start()
		awaitSummary(to, "still runs at "+from.Options.Address+": stop it")
		from.Stop()
		require.NoError(t, to.Ready(testenv.Within(t, 30*election)))
		require.Len(t, voterAddresses(to), 3)
		next.Wipe()
		restart(next)
	})
}

func TestShrinkingWaitsForEveryList(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5))
		c.Each(func(r *testcluster.Node) { r.Options.Groups = 2 })
		three, first, last := c.Up().Settle().Nodes[:3], c.Nodes[0], c.Nodes[2]
		setPeers(c, three...)
		restart(first)
		restart(c.Nodes[1])
		c.Nodes[3].Stop()
		c.Nodes[4].Stop()
		awaitWarning(first, "restart the replica at "+last.Options.Address)
		time.Sleep(10 * election)
		require.Len(t, voterAddresses(first), 5)

		restart(last)
		c.AwaitHealthy(20 * election)
		last.Stop()
		for i := range 8 {
			first.Hold(fmt.Sprint(i))
		}
	})
}

// Status shows the first group, so its three voters must mean that no other group counts a stopped one.
func TestShrinkingIsDoneWhenStatusSaysSo(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5))
		c.Each(func(r *testcluster.Node) {
			r.Options.Groups = 4
			r.Host.SetRoundTrip(election / 10)
		})
		three, first := c.Up().Settle().Nodes[:3], c.Nodes[0]
		setPeers(c, three...)
		each(three, restart)
		c.Nodes[3].Stop()
		c.Nodes[4].Stop()
		require.Eventually(t, func() bool { return len(voterAddresses(first)) == 3 }, 60*election, election/100)
		first.Wipe()
		restart(first)
	})
}

// Nobody could remove the unlisted voters once they are stopped, so Status must not advise that.
func TestShrinkingBelowAQuorumNamesTheCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(3)).Up().Settle()
		first := c.Nodes[0]
		setPeers(c, first)
		restart(first)
		awaitWarning(first, "quorumlock members remove")
		require.NotContains(t, first.Warnings(), "stop it")
	})
}

// An unlisted voter may be on its way to the new address. It is replaced only if an empty directory comes there instead.
func TestChangingAnAddress(t *testing.T) {
	testenv.SkipSlow(t)
	for _, keepsDisk := range []bool{true, false} {
		t.Run(fmt.Sprint("keeps its disk: ", keepsDisk), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := testcluster.New(t, testcluster.Peers(4))
				from, to := c.Nodes[2], c.Nodes[3]
				setPeers(c, c.Nodes[:3]...)
				upOnly(c, 3)
				id := from.Status().ReplicaID
				after := []*testcluster.Node{c.Nodes[0], c.Nodes[1], to}
				setPeers(c, after...)
				each(c.Nodes[:2], restart)
				from.Stop()
				time.Sleep(15 * election)
				if keepsDisk {
					to.Options.Dir = from.Options.Dir
				}
				restart(to)
				require.Equal(t, testcluster.Addresses(after...), voterAddresses(to))
				require.Equal(t, keepsDisk, to.Status().ReplicaID == id)
			})
		})
	}
}

func TestHealingInSwappedZones(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5))
		for i, zone := range []string{"a", "a", "b", "b", "c"} {
			c.Nodes[i].Options.Zone = zone
		}
		x, y := c.Up().Settle().Nodes[0], c.Nodes[2]
		x.Wipe()
		y.Wipe()
		x.Options.Zone, y.Options.Zone = "b", "a"
		x.Start()
		y.Start()
		c.AwaitHealthy(30 * election)
	})
}

func TestOldDiskReturnsDuringItsRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(3))
		c.Each(func(r *testcluster.Node) {
			r.Options.Groups = 4
			r.Host.SetRoundTrip(election / 20)
		})
		leader, followers := c.Up().Settle().Roles()
		r := followers[0]
		volume, id := r.Options.Dir, r.Status().ReplicaID
		r.Wipe()
		r.Start()
		require.Eventually(t, func() bool { return leader.Status().Voters[id] == "" }, 30*election, election/100)
		r.Stop()
		r.Options.Dir = volume
		r.Start()
		require.ErrorIs(t, r.Ready(testenv.Within(t, 30*election)), quorumlock.ErrRemoved)
		r.Wipe()
		restart(r)
	})
}

func TestRemovedReplicaIsNotReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader, followers := testcluster.New(t, testcluster.Peers(3)).Up().Settle().Roles()
		removed := followers[0]
		require.NoError(t, leader.Admin().RemoveReplica(testenv.Within(t, 10*election), removed.Status().ReplicaID))
		require.Eventually(t, func() bool { return removed.Status().Err != nil }, 10*election, election/10)
		require.False(t, removed.Status().Ready)
	})
}

// Most addresses answer as replicas, but one of those has neither a vote nor a log.
func TestEveryReplicaSaysThatTheMajorityIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5))
		c.Each(func(r *testcluster.Node) { r.Host.SetRoundTrip(election / 20) })
		leader, followers := c.Up().Settle().Roles()
		admitted := followers[0]
		admitted.Wipe()
		followers[1].Wipe()
		admitted.Start()
		require.Eventually(t, func() bool { return admitted.Status().ReplicaID != 0 }, 30*election, election/100)
		leader.Wipe()
		leader.Start()
		followers[1].Start()
		time.Sleep(10 * election)
		c.Each(func(r *testcluster.Node) {
			health := r.Status().Health
			require.Equal(t, quorumlock.HealthNoMajority, health.Level, "%s: %v", r.Hostname, health)
			require.Contains(t, health.Summary, "quorumlock backup", r.Hostname)
		})
	})
}
