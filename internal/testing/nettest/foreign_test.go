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
)

// origins are the ways in which a cluster comes about.
var origins = map[string]func(*cluster){
	"Peers":   func(c *cluster) { c.up() },
	"Members": func(c *cluster) { c.byMembers().up() },
	"Members and then Peers, with all disks replaced": func(c *cluster) {
		peers := c.replicas[0].options.Peers
		c.byMembers().up().each((*replica).stop)
		c.each(func(r *replica) { r.options.ReplicaID, r.options.Members, r.options.Peers = 0, nil, peers })
		c.up().each(func(r *replica) {
			r.wipe()
			r.start()
			c.awaitHealthy(time.Minute)
		})
	},
}

func requireUnharmed(t *testing.T, replicas ...*replica) {
	t.Helper()
	for _, r := range replicas {
		require.NoError(t, r.Status().Err, r.name)
		require.NoFileExists(t, filepath.Join(r.options.Dir, "REFUSED.txt"))
		r.requireLocks(3 * election)
	}
}

func TestNameLeadsToAnotherCluster(t *testing.T) {
	for ours, bootstrapOurs := range origins {
		for theirs, bootstrapTheirs := range origins {
			t.Run(ours+"/"+theirs, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					net := newNetwork()
					production, staging := newCluster(t, net, "production", 3), newCluster(t, net, "staging", 3)
					bootstrapOurs(production)
					bootstrapTheirs(staging)
					leader, followers := production.roles()
					gone := followers[0]
					id, namesake := gone.Status().ReplicaID, staging.replicas[slices.Index(production.replicas, gone)]

					gone.stop()
					net.SetName(gone.name, namesake.host.IP())
					time.Sleep(10 * election)
					requireUnharmed(t, leader, followers[1])
					requireUnharmed(t, staging.replicas...)
					require.ErrorContains(t, leader.Status().Unreachable[id], namesake.options.Address)
					require.Contains(t, namesake.warnings(), leader.options.Address+": it belongs to another cluster")

					net.SetName(gone.name, gone.host.IP())
					gone.start()
					production.awaitHealthy(5 * election)
				})
			})
		}
	}
}

func TestDiskOfAFormerCluster(t *testing.T) {
	for former, bootstrapFormer := range origins {
		t.Run(former, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, newNetwork(), "production", 3)
				peers, odd := c.replicas[0].options.Peers, c.replicas[2]
				bootstrapFormer(c)
				old := odd.options
				c.each((*replica).wipe)
				c.each(func(r *replica) { r.options.ReplicaID, r.options.Members, r.options.Peers = 0, nil, peers })
				c.up()
				hold, current := c.replicas[0].hold("job"), odd.options

				odd.stop()
				odd.options = old
				odd.start()
				time.Sleep(15 * election)
				requireUnharmed(t, c.replicas[:2]...)
				require.NoError(t, hold.Err())
				require.Contains(t, c.replicas[0].warnings(), odd.options.Address+": it belongs to another cluster")
				require.False(t, odd.Status().Ready)

				odd.stop()
				odd.options = current
				odd.start()
				c.awaitHealthy(5 * election)
			})
		})
	}
}

// A replica that waits for its first cluster has no history by which to know a stranger. The address that was dialled tells.
func TestFirstStartBesideAnotherCluster(t *testing.T) {
	for _, direction := range []string{"dialled", "dialling"} {
		t.Run(direction, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := newNetwork()
				production, staging := newCluster(t, net, "production", 3).byMembers().up(), newCluster(t, net, "staging", 3).byMembers()
				first, second, third := staging.replicas[0], staging.replicas[1], staging.replicas[2]
				if direction == "dialled" {
					production.replicas[0].stop()
					net.SetName(production.replicas[0].name, first.host.IP())
					time.Sleep(3 * election)
				} else {
					net.SetName(third.name, production.replicas[2].host.IP())
				}
				first.start()
				second.start()
				time.Sleep(20 * election)
				require.NoError(t, first.Status().Err)
				require.Equal(t, direction == "dialled", first.Status().Ready, "a replica that was called wiped needs all initial members")
				requireUnharmed(t, production.replicas[1:]...)

				net.SetName(third.name, third.host.IP())
				third.start()
				staging.awaitHealthy(10 * election)
			})
		})
	}
}

// Wiped replicas that have met each other are no cluster yet, and still believe the one that they were part of.
func TestWipedMajorityDoesNotBootstrapAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 5).byMembers().up()
		wiped, survivors := c.replicas[:3], c.replicas[3:]
		c.each((*replica).stop)
		for _, r := range wiped {
			r.wipe()
			r.start()
		}
		time.Sleep(2 * election)
		for _, r := range survivors {
			r.start()
		}
		for _, r := range wiped {
			require.ErrorIs(t, r.Ready(r.within(time.Minute)), quorumlock.ErrWiped)
		}
		for _, r := range survivors {
			require.NoError(t, r.Status().Err)
		}
	})
}

// A member is shut down, a replica of another cluster takes its address, and the member returns.
func TestStrangerAfterAGoodbye(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 3).up()
		c.each((*replica).stop)
		former := make(map[*replica]string)
		c.each(func(r *replica) {
			former[r] = r.options.Dir
			r.wipe()
		})
		leader, followers := c.up().roles()
		gone, others := followers[0], []*replica{leader, followers[1]}
		own := gone.options.Dir
		requireSummaries := func(reason string) {
			t.Helper()
			for _, r := range others {
				require.Contains(t, r.Status().Health.Summary, reason)
			}
		}

		require.NoError(t, gone.Shutdown(gone.within(time.Minute)))
		gone.stop()
		time.Sleep(5 * election)
		requireSummaries("it was shut down")

		gone.options.Dir = former[gone]
		gone.start()
		time.Sleep(10 * election)
		requireSummaries("are of two clusters")
		require.Contains(t, leader.warnings(), `it belongs to another cluster that is also named "quorumlock"`)

		gone.stop()
		gone.options.Dir = own
		gone.start()
		c.awaitHealthy(10 * election)
		c.each(func(r *replica) { require.Empty(t, r.warnings()) })
	})
}

// A replica with Peers that has no leader looks for its cluster at the listed addresses.
func TestDiskOfAFormerClusterClaimsNoJoiner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 3).up()
		member, odd, joiner := c.replicas[0], c.replicas[1], c.replicas[2]
		old := odd.options
		c.each((*replica).wipe)
		c.byMembers().up()
		current := odd.options

		joiner.wipe()
		joiner.options.ReplicaID, joiner.options.Members, joiner.options.Join = 4, nil, true
		joiner.start()
		odd.stop()
		odd.options = old
		odd.start()
		time.Sleep(15 * election)
		odd.stop()
		odd.options = current
		odd.start()

		replacement := quorumlock.Replacement{Dead: 3, ID: 4, Address: joiner.options.Address}
		require.NoError(t, member.Admin().ReplaceReplica(member.within(time.Minute), replacement))
		c.awaitHealthy(5 * election)
	})
}

func TestLogOfAnotherReplicaIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 3).up()
		c.each((*replica).stop)
		logOf := func(r *replica) string {
			found, err := filepath.Glob(filepath.Join(r.options.Dir, "engine", "*", "*", "raftlog"))
			require.NoError(t, err)
			require.Len(t, found, 1)
			return found[0]
		}
		r := c.replicas[0]
		own := logOf(r)
		require.NoError(t, os.RemoveAll(own))
		require.NoError(t, os.CopyFS(own, os.DirFS(logOf(c.replicas[1]))))
		_, inspected := quorumlock.InspectDirectory(r.options.Dir)
		for _, err := range []error{inspected, r.open()} {
			require.ErrorIs(t, err, quorumlock.ErrDirectory)
			require.ErrorContains(t, err, "is that of replica 2, not 1")
		}
	})
}
