package discovery_test

import (
	"context"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func renumber(in *testcluster.Node) {
	in.Address = netip.AddrPortFrom(in.Host.Renumber(), 7000).String()
}

func listLoopback(*testcluster.Node) ([]string, error) { return []string{"127.0.0.1:7000"}, nil }

func TestInstanceTakesItsNewAddress(t *testing.T) {
	testenv.SkipSlow(t)
	for _, listen := range []string{"", ":7000"} {
		t.Run("Listen="+listen, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(3), func(o *quorumlock.Options) { o.Listen = listen }).Up()
				moved := d.Nodes[0]
				held := d.Nodes[1].Hold("name")
				renumber(moved)
				listOnly(d, d.Nodes...)
				time.Sleep(5 * time.Second) // until the instances have noticed
				d.AwaitHealthy(20 * time.Second)
				s := moved.Status()
				require.Equal(t, moved.Address, s.Voters[s.ReplicaID])
				moved.RequireLocks(20 * time.Second)
				require.NoError(t, held.Validate(t.Context()))
			})
		})
	}
}

func TestListedNamesGetNewAddresses(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3))
		var names []string
		for _, in := range d.Nodes {
			names = append(names, in.Hostname+":7000")
		}
		d.Nodes[0].Options.Address = names[0]
		d.List.AnswerWith(func(*testcluster.Node) ([]string, error) { return names, nil })
		before := d.Up().Nodes[0].Status()
		for _, in := range d.Nodes {
			d.Net.SetName(in.Hostname, in.Host.Renumber())
		}
		time.Sleep(5 * time.Second) // until the instances have noticed
		d.AwaitHealthy(time.Minute)
		require.Equal(t, before.ClusterID, d.Nodes[0].Status().ClusterID)
	})
}

// Docker delists a container when it is disconnected, and the container's own lookups hang.
func TestDisconnectedOnlyVoterStopsServing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(2))
		var hangsAt atomic.Pointer[testcluster.Node]
		for _, in := range d.Nodes {
			discover := in.Options.Discover
			in.Options.Discover = func(ctx context.Context) ([]string, error) {
				if hangsAt.Load() == in {
					<-ctx.Done()
					return nil, ctx.Err()
				}
				return discover(ctx)
			}
		}
		d.Up()
		time.Sleep(30 * time.Second) // no cache explains a list that lacks the voter
		voter := d.Voters()[0]
		other := d.Except(voter)[0]
		held := voter.Hold("name")
		hangsAt.Store(voter)
		time.Sleep(8 * time.Second) // the timeout of a lookup grows
		heal := d.Partition(voter)
		renumber(voter)
		listOnly(d, other)
		next := other.Hold("name")
		require.ErrorIs(t, held.Err(), quorumlock.ErrLost)

		heal()
		hangsAt.Store(nil)
		listOnly(d, d.Nodes...)
		d.AwaitHealthy(time.Minute)
		require.NoError(t, next.Validate(t.Context()))
	})
}

func TestInstancesLeaveLoopback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		d.List.AnswerWith(listLoopback)
		d.Add(2)
		time.Sleep(5 * time.Second)
		d.List.AnswerWith(nil)
		d.AwaitHealthy(foundingTime + 2*time.Second)
	})
}

func TestInstanceNeverMovesToLoopback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(2))
		in := d.Nodes[0].Start()
		renumber(in)
		d.List.AnswerWith(listLoopback)
		requireWaits(in, "is missing from the discovery list [127.0.0.1:7000]")
	})
}

func TestNewClusterGrantsNothingOnceItIsUnlisted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1))
		founder := d.Nodes[0].Start()
		time.Sleep(10 * time.Second) // late in the grace period
		require.Len(t, founder.Status().Voters, 1)
		listOnly(d, d.Schedule())
		requireWaits(founder, founder.Address+" is missing from the discovery list")

		listOnly(d, founder)
		d.AwaitHealthy(foundingTime + 2*time.Second)
	})
}

func TestLoopbackAnswerNeedsToBeConfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1))
		d.List.AnswerWith(listLoopback)
		in := d.Nodes[0].Start()
		time.Sleep(5 * time.Second)
		d.List.AnswerWith(func(*testcluster.Node) ([]string, error) { return nil, nil })
		requireWaits(in, "the discovery list is empty")
	})
}

func TestOnlyOneOfTwoNewClustersGrants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		d.List.AnswerWith(func(asker *testcluster.Node) ([]string, error) { return []string{asker.Address}, nil })
		d.Add(2)
		time.Sleep(5 * time.Second)
		d.List.AnswerWith(nil)
		d.AwaitHealthy(foundingTime)
		require.EqualValues(t, 1, d.Nodes[0].Stats().Foundings+d.Nodes[1].Stats().Foundings)
	})
}

// The processes are old, but a cached answer can lack their new addresses.
func TestMovedVotersCountAsNew(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3)).Up()
		stayed := d.Nodes[0]
		time.Sleep(30 * time.Second)
		heal := d.Partition(stayed)
		renumber(d.Nodes[1])
		renumber(d.Nodes[2])
		listOnly(d, stayed)
		time.Sleep(35 * time.Second)
		stayed.RequireLocks(stopTime + time.Minute)

		heal()
		cachedAt := time.Now()
		listOnly(d, d.Nodes...)
		d.AwaitHealthy(20 * time.Second)
		d.Partition(stayed)
		d.List.AnswerWith(func(asker *testcluster.Node) ([]string, error) {
			if asker == stayed && time.Since(cachedAt) < 30*time.Second {
				return testcluster.Addresses(stayed), nil
			}
			return testcluster.Addresses(d.Nodes...), nil
		})
		before := stayed.Stats().Foundings
		time.Sleep(45 * time.Second)
		require.Equal(t, before, stayed.Stats().Foundings)
	})
}

func TestOnlyVoterWithJoinKeepsItsCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1)).Up()
		founder := d.Nodes[0]
		d.Configure = func(o *quorumlock.Options) { o.Join = true }
		voter := d.Grow(1).Nodes[1]
		d.Terminate(founder)
		d.Grow(1)
		held := voter.Hold("name")
		renumber(voter)
		listOnly(d, d.Running()...)
		time.Sleep(20 * time.Second)
		require.NoError(t, held.Validate(t.Context()))
		require.Contains(t, voter.Warnings(), "restart this instance without Join")
	})
}
