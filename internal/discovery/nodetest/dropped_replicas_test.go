package discovery_test

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// stopTime is how long instances wait for those that the list has dropped, before they bootstrap a cluster.
const stopTime = 65 * time.Second

var errNoNameServer = errors.New("no name server")

func failLookups(*testcluster.Node) ([]string, error) { return nil, errNoNameServer }

// A node with two of three pods is cut off, and its Node is deleted. The pods there still run.
func TestDroppedReplicasStopBeforeANewClusterGrants(t *testing.T) {
	for _, c := range []struct {
		deletedAfter, cachedFor time.Duration
		err                     error // of their lookups, once the cache has expired
	}{
		{0, 30 * time.Second, errNoNameServer},
		{0, 0, errNoNameServer},
		{5 * time.Second, 0, errNoNameServer},
		{50 * time.Second, 0, errNoNameServer},
		{50 * time.Second, 80 * time.Second, nil},
	} {
		t.Run(fmt.Sprintf("deleted after %v, cached for %v, then %v", c.deletedAfter, c.cachedFor, c.err), func(t *testing.T) {
			if c.deletedAfter+c.cachedFor != 30*time.Second {
				testenv.SkipSlow(t)
			}
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(3)).Up()
				time.Sleep(30 * time.Second) // no cache explains a list that lacks the voters
				all, cutOff, survivor := testcluster.Addresses(d.Nodes...), d.Nodes[:2], d.Nodes[2]
				holds := []*quorumlock.Hold{cutOff[0].Hold("name"), cutOff[1].Hold(quorumlock.FastPrefix + "name")}

				heal, cutAt := d.Partition(cutOff...), time.Now()
				d.List.AnswerWith(func(in *testcluster.Node) ([]string, error) {
					isCutOff, elapsed := slices.Contains(cutOff, in), time.Since(cutAt)
					switch {
					case isCutOff && elapsed >= c.cachedFor:
						return testcluster.Addresses(survivor), c.err
					case isCutOff || elapsed < c.deletedAfter:
						return all, nil
					}
					return testcluster.Addresses(survivor), nil
				})
				time.Sleep(c.deletedAfter + 10*time.Second)
				require.Contains(t, survivor.Status().Health.Summary, "may still be granting locks")
				next := survivor.Hold("name")
				for _, hold := range holds {
					require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)
				}
				require.Less(t, time.Since(cutAt), c.deletedAfter+stopTime+foundingTime)
				require.Contains(t, cutOff[0].Status().Health.Summary, "may have dropped this instance")

				heal()
				d.List.AnswerWith(nil)
				d.AwaitHealthy(30 * time.Second)
				requireExcludedBy(cutOff[0], next)
			})
		})
	}
}

// openTwoAndOne starts three voters, and waits until no cache explains a list that lacks them. The test will cut two of them off.
func openTwoAndOne(t *testing.T) (d *testcluster.Cluster, cutOff []*testcluster.Node, survivor *testcluster.Node) {
	d = testcluster.New(t, testcluster.Discover(3)).Up()
	time.Sleep(30 * time.Second)
	return d, slices.Clone(d.Nodes[:2]), d.Nodes[2]
}

// separate cuts the pods off from the others, which need not run.
func separate(d *testcluster.Cluster, cutOff []*testcluster.Node, others ...*testcluster.Node) {
	for _, in := range cutOff {
		for _, other := range others {
			d.Net.Partition(in.Host, other.Host)
		}
	}
}

// dropBehindPartition makes the list lack the pods. Their own lookups return the former list for a while, and then fail.
func dropBehindPartition(d *testcluster.Cluster, cutOff []*testcluster.Node) {
	former, dropped, droppedAt := testcluster.Addresses(d.Nodes...), testcluster.Addresses(cutOff...), time.Now()
	d.List.AnswerWith(func(in *testcluster.Node) ([]string, error) {
		switch {
		case !slices.Contains(cutOff, in):
			return slices.DeleteFunc(slices.Clone(d.List.At(time.Now())), func(address string) bool { return slices.Contains(dropped, address) }), nil
		case time.Since(droppedAt) < 25*time.Second:
			return former, nil
		}
		return nil, errNoNameServer
	})
}

// The survivor has missed the voters once, and is down while the list names them again.
func TestTimeWithoutAProcessDoesNotCountAsWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, cutOff, survivor := openTwoAndOne(t)
		dropBehindPartition(d, cutOff)
		time.Sleep(4 * time.Second)
		d.Crash(survivor)
		d.List.AnswerWith(nil)
		time.Sleep(stopTime)

		old := cutOff[0].Hold("name")
		separate(d, cutOff, survivor)
		dropBehindPartition(d, cutOff)
		survivor.Start().Hold("name")
		require.ErrorIs(t, old.Err(), quorumlock.ErrLost)
	})
}

func TestReplacementOfTheSurvivorWaitsToo(t *testing.T) {
	for _, isDroppedFirst := range []bool{true, false} {
		t.Run(fmt.Sprint("dropped first: ", isDroppedFirst), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, cutOff, survivor := openTwoAndOne(t)
				old, fresh := cutOff[0].Hold("name"), d.Schedule()
				separate(d, cutOff, survivor, fresh)
				if isDroppedFirst {
					dropBehindPartition(d, cutOff)
				}
				fresh.Start()
				time.Sleep(15 * time.Second)
				d.Terminate(survivor)
				if !isDroppedFirst {
					dropBehindPartition(d, cutOff)
				}
				start := time.Now()
				fresh.Hold("name")
				require.ErrorIs(t, old.Err(), quorumlock.ErrLost)
				require.Less(t, time.Since(start), stopTime+foundingTime)
			})
		})
	}
}

func TestInheritedWaitSurvivesARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, cutOff, survivor := openTwoAndOne(t)
		old, fresh := cutOff[0].Hold("name"), d.Schedule()
		separate(d, cutOff, survivor, fresh)
		start := time.Now()
		dropBehindPartition(d, cutOff)
		fresh.Start()
		time.Sleep(10 * time.Second)
		d.Terminate(survivor)
		time.Sleep(5 * time.Second)
		d.Crash(fresh)
		fresh.Start().Hold("name")
		require.ErrorIs(t, old.Err(), quorumlock.ErrLost)
		require.Less(t, time.Since(start), stopTime+foundingTime)
	})
}

// The Node of all pods is deleted. The new pod knows nothing of them, so only their own lookups can stop them in time.
func TestReplicasStopAtOnceIfAllAreDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3)).Up()
		time.Sleep(40 * time.Second)
		all := slices.Clone(d.Nodes)
		old, fresh := all[0].Hold("name"), d.Schedule()
		separate(d, all, fresh)
		d.List.AnswerWith(func(*testcluster.Node) ([]string, error) { return testcluster.Addresses(fresh), nil })
		fresh.Start().Hold("name")
		require.ErrorIs(t, old.Err(), quorumlock.ErrLost)
	})
}

// The last answer before the outage is from a cache, and names an instance that has shut down.
func TestScaleInBeforeAnOutageOfDNSCostsNoLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(6)).Up()
		time.Sleep(5 * time.Second)
		all, voters := testcluster.Addresses(d.Nodes...), d.Voters()
		requireHeld := holdBoth(voters[0])
		d.List.AnswerWith(func(*testcluster.Node) ([]string, error) { return all, nil })
		d.Terminate(d.Except(voters...)[0])
		time.Sleep(15 * time.Second)
		d.List.AnswerWith(failLookups)
		time.Sleep(45 * time.Second)
		requireHeld()
		require.NoError(t, d.CheckHealthy())
	})
}

// All pods shut down at once. One starts again at its address and with its directory, as in a StatefulSet.
func TestStartAfterAScaleToZeroDoesNotWait(t *testing.T) {
	for first := range 3 {
		t.Run(fmt.Sprint("pod ", first), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(3))
				for _, in := range d.Nodes {
					in.Options.Dir = d.NewDir()
				}
				all := slices.Clone(d.Up().Nodes)
				time.Sleep(35 * time.Second) // until all vote: a pod without a vote may end before the others begin their Shutdown
				var stops sync.WaitGroup
				for _, in := range all {
					stops.Go(func() { _ = in.Shutdown(testenv.Within(t, 20*time.Second)) })
				}
				stops.Wait()
				d.Stop(all...)
				d.List.Change(func([]string) []string { return testcluster.Addresses(all[first]) })
				time.Sleep(time.Hour)
				all[first].Start().RequireLocks(foundingTime)
			})
		})
	}
}

func TestLongOutageOfDNSStopsLockingOnlyBesideADeadPod(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(4)).Up()
		voters := d.Voters()
		holder, id := voters[0], voters[0].Status().ClusterID
		requireHeld := holdBoth(holder)
		d.List.AnswerWith(failLookups)
		time.Sleep(5 * time.Second)
		d.Terminate(d.Except(voters...)...)
		time.Sleep(time.Minute)
		requireHeld()
		require.NoError(t, d.CheckHealthy())

		d.List.AnswerWith(nil)
		time.Sleep(5 * time.Second)
		hold := holder.Hold("name")
		d.Crash(voters[1])
		d.List.AnswerWith(failLookups)
		time.Sleep(26 * time.Second)
		require.NoError(t, hold.Validate(testenv.Within(t, time.Second)))
		requireLostWithin(t, 15*time.Second, hold)

		d.List.AnswerWith(nil)
		holder.RequireLocks(10 * time.Second)
		require.Equal(t, id, holder.Status().ClusterID)
	})
}

func TestFirstStartDoesNotWaitForAFounderThatHasShutDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		founder := d.Add(3)[0]
		time.Sleep(5 * time.Second)
		require.Equal(t, map[uint64]string{1: founder.Address}, d.Nodes[2].Status().Voters)
		d.Terminate(founder)
		d.AwaitHealthy(30*time.Second + foundingTime) // a cached list could hide so young a member
	})
}

// The only voter is taken out of a fixed list. It starts again with its old list, and reaches nobody. StaysListed would
// let it resume, so the manual does not set that option.
func TestInstanceThatWasRemovedFromAFixedListGrantsNothing(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(2)).Up()
		time.Sleep(time.Minute)
		removed := d.Voters()[0]
		both, other := testcluster.Addresses(d.Nodes...), d.Except(removed)[0]
		d.Crash(removed, other)
		splitList(d, []*testcluster.Node{other}, both, nil)
		hold := other.Start().Hold("name")

		d.Net.Partition(removed.Host, other.Host)
		requireWaits(removed.Start(), "every address in the discovery list must respond")
		require.NoError(t, hold.Err())
	})
}
