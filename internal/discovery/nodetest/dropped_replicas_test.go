package discovery_test

import (
	"errors"
	"fmt"
	"slices"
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
