package members_test

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// These tests follow docs/design/storage.md, "The floor".

// asRelease makes a replica imitate a release that has no floor and supports a level. With 0 it is this release.
func asRelease(level byte) func(*quorumlock.Options) {
	return func(o *quorumlock.Options) { probe.Imitate(o, wire.OldestVersion, level) }
}

func inTwoGroups(o *quorumlock.Options) { o.Groups = 2 }

// requireWhole waits until all three replicas have the floor level, one cluster ID, and a binding for each other.
func requireWhole(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	for id, n := range c.ByID() {
		testenv.Eventually(t, fmt.Sprintf("replica %d has all bindings and the ID", id), func() bool {
			return slices.Equal([]uint64{1, 2, 3}, slices.Sorted(maps.Keys(simtest.PairedIn(n)))) && n.Status().ClusterID != ""
		})
		require.Equal(t, c.Replica(1).Status().ClusterID, n.Status().ClusterID)
	}
	require.Equal(t, []int{wire.FloorVersion}, simtest.LevelsInForce(c.ByID()))
	simtest.GoesOn(t, c.ByID())
}

func TestStoredClusterRisesWithAMemberMissing(t *testing.T) {
	for _, level := range []byte{3, 8, 10} {
		for catchUp, snapshotEntries := range map[string]uint64{"entries": 0, "a snapshot": 20} {
			t.Run(fmt.Sprintf("level %d, the member returns to %s", level, catchUp), func(t *testing.T) {
				if level != 3 {
					testenv.SkipSlow(t)
				}
				synctest.Test(t, func(t *testing.T) {
					c := testcluster.New(t, testcluster.Members(3), inTwoGroups, asRelease(level), testcluster.SnapshotEvery(snapshotEntries)).Up()
					simtest.AwaitFeatureLevel(t, c.ByID(), level)
					write := func() {
						for range 15 {
							simtest.GoesOn(t, c.ByID())
						}
					}
					write()
					const delay = 5 * time.Second
					old := c.Replica(3).Hold("job", quorumlock.LockDelay(delay))
					require.Equal(t, []int{int(level)}, simtest.LevelsInForce(c.ByID()))
					c.Crash(c.Nodes...)

					c.Each(func(n *testcluster.Node) { asRelease(0)(&n.Options) })
					upgraded := time.Now()
					c.StartReplicas(1, 2)
					require.Equal(t, []int{wire.FloorVersion}, simtest.LevelsInForce(c.ByID()))
					c.Replica(2).Hold("fast/job")
					h, err := c.Replica(1).Acquire(simtest.Soon(t), "job")
					require.NoError(t, err)
					require.Greater(t, time.Since(upgraded), sessions.Lease(quorumlock.DefaultSessionTTL)+delay, "the missing member's lease and lock delay")
					require.Greater(t, h.Token(), old.Token())
					write()

					c.StartReplicas(3)
					requireWhole(t, c)
					_, err = c.Replica(3).TryAcquire(simtest.Soon(t), "job")
					require.ErrorIs(t, err, quorumlock.ErrHeld)
					c.StopReplicas(2) // so its vote must count
					simtest.GoesOn(t, c.ByID())
					require.NoError(t, h.Err())
				})
			})
		}
	}
}

// Without a floor, a cluster stays at level 3 until each of its Members has started.
func TestRollAndRollBackBeforeAMemberHasStarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(3), simtest.Brisk, inTwoGroups, asRelease(wire.Version))
		c.StartReplicas(1, 2)
		c.Settle()
		require.Equal(t, []int{3}, simtest.LevelsInForce(c.ByID()))
		for _, release := range []byte{0, wire.Version} {
			for _, id := range []uint64{1, 2} {
				held := c.Replica(3 - id).Hold("job")
				c.StopReplicas(id)
				asRelease(release)(&c.Replica(id).Options)
				c.StartReplicas(id)
				require.Equal(t, wire.FloorVersion, c.Replica(id).Status().Level)
				_, err := c.Replica(id).TryAcquire(simtest.Soon(t), "job")
				require.ErrorIs(t, err, quorumlock.ErrHeld)
				require.NoError(t, held.Release(simtest.Soon(t)))
			}
		}
		c.StartReplicas(3)
		requireWhole(t, c)
	})
}

func TestNewClusterOfReplicasWithAndWithoutAFloor(t *testing.T) {
	for name, releases := range map[string][3]byte{
		"one has a floor":      {0, wire.Version, wire.Version},
		"one has none":         {wire.Version, 0, 0},
		"the last one has one": {wire.Version, wire.Version, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := testcluster.New(t, testcluster.Members(3), simtest.Brisk, inTwoGroups, func(o *quorumlock.Options) {
					asRelease(releases[o.ReplicaID-1])(o)
				})
				c.StartReplicas(1, 2)
				if first := slices.Index(releases[:2], 0); first >= 0 {
					require.Equal(t, wire.FloorVersion, c.Replica(uint64(first+1)).Status().Level)
				}
				held := c.Replica(2).Hold("job")
				c.StartReplicas(3)
				requireWhole(t, c)
				require.NoError(t, held.Release(simtest.Soon(t)))
				require.Greater(t, c.Replica(3).Hold("job").Token(), held.Token())
			})
		})
	}
}

// A replica that is too old halts at the first Boot of this release, and stops using its locks before anybody else gets them.
func TestBootHaltsAReplicaBelowTheFloor(t *testing.T) {
	simtest.RunAtFirstLevel(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, open func(uint64, byte) *quorumlock.Node) {
		old := simtest.Acquired(t, nodes[5], "job")
		for id := uint64(1); id <= 3; id++ {
			require.NoError(t, open(id, 0).Ready(simtest.Soon(t)))
		}
		synctest.Wait()
		require.ErrorIs(t, nodes[5].Status().Err, quorumlock.ErrFormat)
		require.ErrorContains(t, nodes[5].Status().Err, fmt.Sprint("reached feature level ", wire.FloorVersion))
		require.ErrorIs(t, old.Err(), quorumlock.ErrLost)
		h := simtest.Acquired(t, nodes[1], "job")
		require.Greater(t, h.Token(), old.Token())

		require.NoError(t, open(5, 0).Ready(simtest.Soon(t)))
		_, err := nodes[5].TryAcquire(simtest.Soon(t), "job")
		require.ErrorIs(t, err, quorumlock.ErrHeld)
	})
}

// The level is below the floor during the grace period of a new cluster, but it does not wait for the missing member.
func TestNoLevelWaitsForAMemberBelowTheFloor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := new(testenv.Lines)
		c := testcluster.New(t, testcluster.Peers(3), testcluster.WithGrace, func(o *quorumlock.Options) {
			o.Logger = slog.New(slog.NewTextHandler(log, nil))
		})
		c.Each(func(n *testcluster.Node) { n.Start() })
		testenv.Eventually(t, "the grace period begins", func() bool { return log.Has("grace period") })
		c.Stop(c.Nodes[2])
		for _, n := range c.Running() {
			require.NoError(t, n.Ready(simtest.Soon(t)))
			require.Equal(t, wire.FloorVersion, n.Status().Level)
		}
		c.Settle()
		require.False(t, log.Has("the feature level waits"))
	})
}
