package nettest

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// origins are the ways in which a cluster comes about.
var origins = map[string]func(*testcluster.Cluster){
	"Peers":   func(c *testcluster.Cluster) { c.Up().Settle() },
	"Members": func(c *testcluster.Cluster) { byMembers(c).Up().Settle() },
	"Members and then Peers, with all disks replaced": func(c *testcluster.Cluster) {
		peers := c.Nodes[0].Options.Peers
		byMembers(c).Up().Settle().Each((*testcluster.Node).Stop)
		c.Each(func(r *testcluster.Node) { r.Options.ReplicaID, r.Options.Members, r.Options.Peers = 0, nil, peers })
		c.Up().Settle().Each(func(r *testcluster.Node) {
			r.Wipe()
			r.Start()
			c.AwaitHealthy(time.Minute)
		})
	},
}

func requireUnharmed(t *testing.T, replicas ...*testcluster.Node) {
	t.Helper()
	for _, r := range replicas {
		require.NoError(t, r.Status().Err, r.Hostname)
		require.NoFileExists(t, filepath.Join(r.Options.Dir, "REFUSED.txt"))
		r.RequireLocks(3 * election)
	}
}

func TestNameLeadsToAnotherCluster(t *testing.T) {
	testenv.SkipSlow(t)
	for ours, bootstrapOurs := range origins {
		for theirs, bootstrapTheirs := range origins {
			t.Run(ours+"/"+theirs, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					net := simnet.New(simnet.Config{})
					production, staging := testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Peers(3)), testcluster.NewOn(t, testcluster.Simnet{Net: net, Domain: "staging"}, testcluster.Peers(3))
					bootstrapOurs(production)
					bootstrapTheirs(staging)
					leader, followers := production.Roles()
					gone := followers[0]
					id, namesake := gone.Status().ReplicaID, staging.Nodes[slices.Index(production.Nodes, gone)]

					gone.Stop()
					net.SetName(gone.Hostname, namesake.Host.IP())
					time.Sleep(10 * election)
					requireUnharmed(t, leader, followers[1])
					requireUnharmed(t, staging.Nodes...)
					require.ErrorContains(t, leader.Status().Unreachable[id], namesake.Options.Address)
					require.Contains(t, namesake.Warnings(), leader.Options.Address+": it belongs to another cluster")

					net.SetName(gone.Hostname, gone.Host.IP())
					gone.Start()
					production.AwaitHealthy(5 * election)
				})
			})
		}
	}
}

func TestDiskOfAFormerCluster(t *testing.T) {
	testenv.SkipSlow(t)
	for former, bootstrapFormer := range origins {
		t.Run(former, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := testcluster.New(t, testcluster.Peers(3))
				peers, odd := c.Nodes[0].Options.Peers, c.Nodes[2]
				bootstrapFormer(c)
				old := odd.Options
				c.Each((*testcluster.Node).Wipe)
				c.Each(func(r *testcluster.Node) { r.Options.ReplicaID, r.Options.Members, r.Options.Peers = 0, nil, peers })
				c.Up().Settle()
				hold, current := c.Nodes[0].Hold("job"), odd.Options

				odd.Stop()
				odd.Options = old
				odd.Start()
				time.Sleep(15 * election)
				requireUnharmed(t, c.Nodes[:2]...)
				require.NoError(t, hold.Err())
				require.Contains(t, c.Nodes[0].Warnings(), odd.Options.Address+": it belongs to another cluster")
				require.False(t, odd.Status().Ready)

				odd.Stop()
				odd.Options = current
				odd.Start()
				c.AwaitHealthy(5 * election)
			})
		})
	}
}

// A replica that waits for its first cluster has no history by which to know a stranger. The address that was dialled tells.
func TestFirstStartBesideAnotherCluster(t *testing.T) {
	testenv.SkipSlow(t)
	for _, direction := range []string{"dialled", "dialling"} {
		t.Run(direction, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := simnet.New(simnet.Config{})
				production, staging := testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Members(3)).Up().Settle(), testcluster.NewOn(t, testcluster.Simnet{Net: net, Domain: "staging"}, testcluster.Members(3))
				first, second, third := staging.Nodes[0], staging.Nodes[1], staging.Nodes[2]
				if direction == "dialled" {
					production.Nodes[0].Stop()
					net.SetName(production.Nodes[0].Hostname, first.Host.IP())
					time.Sleep(3 * election)
				} else {
					net.SetName(third.Hostname, production.Nodes[2].Host.IP())
				}
				first.Start()
				second.Start()
				time.Sleep(20 * election)
				require.NoError(t, first.Status().Err)
				require.Equal(t, direction == "dialled", first.Status().Ready, "a replica that was called wiped needs all initial members")
				requireUnharmed(t, production.Nodes[1:]...)

				net.SetName(third.Hostname, third.Host.IP())
				third.Start()
				staging.AwaitHealthy(10 * election)
			})
		})
	}
}

// Wiped replicas that have met each other are no cluster yet, and still believe the one that they were part of.
func TestWipedMajorityDoesNotBootstrapAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5)).Up().Settle()
		wiped, survivors := c.Nodes[:3], c.Nodes[3:]
		c.Each((*testcluster.Node).Stop)
		for _, r := range wiped {
			r.Wipe()
			r.Start()
		}
		time.Sleep(2 * election)
		for _, r := range survivors {
			r.Start()
		}
		for _, r := range wiped {
			require.ErrorIs(t, r.Ready(testenv.Within(t, time.Minute)), quorumlock.ErrWiped)
		}
		for _, r := range survivors {
			require.NoError(t, r.Status().Err)
		}
	})
}

// A member is shut down, a replica of another cluster takes its address, and the member returns.
func TestStrangerAfterAGoodbye(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(3)).Up().Settle()
		c.Each((*testcluster.Node).Stop)
		former := make(map[*testcluster.Node]string)
		c.Each(func(r *testcluster.Node) {
			former[r] = r.Options.Dir
			r.Wipe()
		})
		leader, followers := c.Up().Settle().Roles()
		gone, others := followers[0], []*testcluster.Node{leader, followers[1]}
		own := gone.Options.Dir
		requireSummaries := func(reason string) {
			t.Helper()
			for _, r := range others {
				require.Contains(t, r.Status().Health.Summary, reason)
			}
		}

		require.NoError(t, gone.Shutdown(testenv.Within(t, time.Minute)))
		gone.Stop()
		time.Sleep(5 * election)
		requireSummaries("it was shut down")

		gone.Options.Dir = former[gone]
		gone.Start()
		time.Sleep(10 * election)
		requireSummaries("are of two clusters")
		require.Contains(t, leader.Warnings(), `it belongs to another cluster that is also named "quorumlock"`)

		gone.Stop()
		gone.Options.Dir = own
		gone.Start()
		c.AwaitHealthy(10 * election)
		c.Each(func(r *testcluster.Node) { require.Empty(t, r.Warnings()) })
	})
}

// A replica with Peers that has no leader looks for its cluster at the listed addresses.
func TestDiskOfAFormerClusterClaimsNoJoiner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(3)).Up().Settle()
		member, odd, joiner := c.Nodes[0], c.Nodes[1], c.Nodes[2]
		old := odd.Options
		c.Each((*testcluster.Node).Wipe)
		byMembers(c).Up().Settle()
		current := odd.Options

		joiner.Wipe()
		joiner.Options.ReplicaID, joiner.Options.Members, joiner.Options.Join = 4, nil, true
		joiner.Start()
		odd.Stop()
		odd.Options = old
		odd.Start()
		time.Sleep(15 * election)
		odd.Stop()
		odd.Options = current
		odd.Start()

		replacement := quorumlock.Replacement{Dead: 3, ID: 4, Address: joiner.Options.Address}
		require.NoError(t, member.Admin().ReplaceReplica(testenv.Within(t, time.Minute), replacement))
		c.AwaitHealthy(5 * election)
	})
}

func TestLogOfAnotherReplicaIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(3)).Up().Settle()
		c.Each((*testcluster.Node).Stop)
		logOf := func(r *testcluster.Node) string {
			found, err := filepath.Glob(filepath.Join(r.Options.Dir, "engine", "*", "*", "raftlog"))
			require.NoError(t, err)
			require.Len(t, found, 1)
			return found[0]
		}
		r := c.Nodes[0]
		own := logOf(r)
		require.NoError(t, os.RemoveAll(own))
		require.NoError(t, os.CopyFS(own, os.DirFS(logOf(c.Nodes[1]))))
		_, inspected := datadir.Inspect(r.Options.Dir)
		for _, err := range []error{inspected, r.Open()} {
			require.ErrorIs(t, err, quorumlock.ErrDirectory)
			require.ErrorContains(t, err, "is that of replica 2, not 1")
		}
	})
}
