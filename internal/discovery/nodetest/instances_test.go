package discovery_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// foundingTime bounds how long instances that all answer take to get a cluster: the list settles, and the grace period passes.
const foundingTime = 16 * time.Second

func TestInstancesScale(t *testing.T) {
	testenv.SkipSlow(t)
	for _, groups := range []int{1, 3} {
		t.Run(fmt.Sprint(groups, " groups"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(0))
				d.Configure = func(o *quorumlock.Options) { o.Groups = groups }
				d.Add(1)
				d.AwaitHealthy(foundingTime)
				first, id := holdBoth(d.Running()[0]), d.Running()[0].Status().ClusterID

				for _, in := range d.Add(11) {
					require.NoError(t, in.Ready(testenv.Within(t, 5*time.Second)))
				}
				require.Equal(t, d.Running()[:1], d.Voters(), "the newcomers could block the quorum")
				d.AwaitHealthy(2 * foundingTime)
				first()
				stay := d.Except(d.Voters()...)[:2]
				held := []func(){holdBoth(stay[0]), holdBoth(stay[1])}
				require.Less(t, d.Terminate(d.Except(stay...)...), 5*time.Second)
				d.AwaitHealthy(3 * time.Second)
				held[0]()
				held[1]()
				require.Equal(t, id, stay[0].Status().ClusterID)

				last := stay[0].Hold("name")
				require.Less(t, d.Terminate(stay...), 2*time.Second)
				d.Add(5)
				d.AwaitHealthy(foundingTime)
				require.Greater(t, d.Running()[0].Hold("name").Token(), last.Token())
			})
		})
	}
}

func TestRollingUpdateCostsNoLock(t *testing.T) {
	testenv.SkipSlow(t)
	for _, size := range []int{1, 2, 3, 5, 8} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(size)).Up()
				id := d.Running()[0].Status().ClusterID
				var held []func()
				for _, old := range d.Running() {
					next := d.Add(1)[0]
					require.NoError(t, next.Ready(testenv.Within(t, 3*time.Second)))
					held = append(held, holdBoth(next))
					require.Less(t, d.Terminate(old), 2*time.Second)
				}
				d.AwaitHealthy(10 * time.Second)
				for _, requireHeld := range held {
					requireHeld()
				}
				s := d.Running()[0].Status()
				require.Equal(t, id, s.ClusterID)
				for replica := range s.Voters {
					require.LessOrEqual(t, int(replica), 3*size)
				}
			})
		})
	}
}

// The two that die include the leader. Their fast-tier slots are lost with them, so only strict locks are checked.
func TestLostVotersAreReplaced(t *testing.T) {
	testenv.SkipSlow(t)
	for name, lose := range map[string]func(d *testcluster.Cluster, lost []*testcluster.Node){
		"deleted":      func(d *testcluster.Cluster, lost []*testcluster.Node) { d.Kill(lost...) },
		"still listed": func(d *testcluster.Cluster, lost []*testcluster.Node) { d.Crash(lost...) },
		"restarted": func(d *testcluster.Cluster, lost []*testcluster.Node) {
			d.Crash(lost...)
			lost[0].Start()
			reboot(lost[1]).Start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(7)).Up()
				lost := d.Voters()[:2]
				var holds []*quorumlock.Hold
				for _, in := range d.Except(lost...) {
					holds = append(holds, in.Hold(in.Name))
				}
				lose(d, lost)
				time.Sleep(3 * time.Second) // until then the others may still look healthy
				d.AwaitHealthy(15 * time.Second)
				for _, hold := range holds {
					require.NoError(t, hold.Validate(testenv.Within(t, time.Second)))
				}
			})
		})
	}
}

func TestSilentVoterStaysWithoutASubstitute(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(5)).Up()
		voters, cut := d.Running()[0].Status().Voters, d.Voters()[1]
		heal := d.Partition(cut)
		time.Sleep(time.Minute)
		heal()
		d.AwaitHealthy(15 * time.Second)
		require.Equal(t, voters, cut.Status().Voters)
	})
}

func TestVotersSpreadOverZones(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d, zones := testcluster.New(t, testcluster.Discover(0)), make(map[*testcluster.Node]string)
		var requireHeld func()
		for _, zone := range []string{"a", "b", "c"} {
			d.Configure = func(o *quorumlock.Options) { o.Zone = zone }
			for _, in := range d.Add(5) {
				zones[in] = zone
			}
			if d.AwaitHealthy(time.Minute); requireHeld == nil {
				requireHeld = holdBoth(d.Running()[0])
			}
		}
		time.Sleep(40 * time.Second) // until all are proven
		require.NoError(t, d.CheckHealthy())
		votes := make(map[string]int)
		for _, in := range d.Voters() {
			votes[zones[in]]++
		}
		require.Equal(t, []int{1, 2, 2}, slices.Sorted(maps.Values(votes)))
		requireHeld()

		voters := d.Running()[0].Status().Voters
		time.Sleep(30 * time.Second)
		require.Equal(t, voters, d.Running()[0].Status().Voters)
	})
}

func TestClusterOutlivesItsNameServer(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(7)).Up()
		client := d.Except(d.Voters()...)[0]
		requireHeld := holdBoth(client)
		d.List.AnswerWith(func(*testcluster.Node) ([]string, error) { return nil, errors.New("no name server") })
		time.Sleep(time.Minute)
		d.Terminate(d.Voters()[0])
		d.AwaitHealthy(5 * time.Second)
		requireHeld()
		require.Contains(t, strings.Join(client.Status().Warnings, "\n"), "no name server")
	})
}

// Traffic that grew with the square of their number would end at a few hundred instances.
func TestIdleInstancesTalkOnlyToVoters(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		received := func(size int) int {
			d := testcluster.New(t, testcluster.Discover(size)).Up()
			defer func() { d.Kill(d.Running()...) }()
			time.Sleep(10 * time.Second)
			host := d.Except(d.Voters()...)[0].Host
			before := host.Stats()
			time.Sleep(20 * time.Second)
			require.Equal(t, before.Dialled, host.Stats().Dialled)
			return host.Stats().Received - before.Received
		}
		require.InEpsilon(t, received(6), received(30), 0.25)
	})
}

func TestAdminWorksAtAnyInstance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, ctx := testcluster.New(t, testcluster.Discover(6)).Up(), testenv.Within(t, time.Hour)
		audit := quorumlock.Audit{By: "operator", Reason: "test"}
		for _, in := range []*testcluster.Node{d.Except(d.Voters()...)[0], d.Voters()[0], d.Voters()[1]} {
			admin, holder := in.Admin(), d.Except(in)[0]
			for _, name := range []string{"name", "fast/name"} {
				hold := holder.Hold(name)
				require.ErrorIs(t, admin.ForceRelease(ctx, name, hold.Token()+1, audit), quorumlock.ErrNotHeld)
				require.NoError(t, admin.ForceRelease(ctx, name, hold.Token(), audit))
				<-hold.Done()
				require.ErrorIs(t, hold.Err(), quorumlock.ErrRevoked)
			}
			hold := holder.Hold("name")
			require.NoError(t, admin.ForceClose(ctx, hold.Session().ID(), audit))
			<-hold.Done()

			var saved bytes.Buffer
			require.NoError(t, admin.Backup(ctx, &saved))
			info, err := backup.Inspect(&saved)
			require.NoError(t, err)
			require.Equal(t, "quorumlock", info.Cluster)

			members, err := admin.Members(ctx)
			require.NoError(t, err)
			require.Len(t, members, quorumlock.MaxVoters)
			require.ErrorIs(t, admin.TransferLeadership(ctx, 1000), quorumlock.ErrNotMember)
			require.ErrorIs(t, admin.AddReplica(ctx, 1000, "app.test:7000"), quorumlock.ErrMember)
		}
		admin, follower := d.Except(d.Voters()...)[0].Admin(), d.Voters()[1]
		require.NoError(t, admin.TransferLeadership(ctx, follower.Status().ReplicaID))
		time.Sleep(2 * time.Second)
		require.Equal(t, follower, d.Voters()[0])

		removed := d.Voters()[1].Status().ReplicaID
		require.NoError(t, admin.RemoveReplica(ctx, removed))
		time.Sleep(2 * time.Second)
		d.AwaitHealthy(5 * time.Second)
		require.NotContains(t, follower.Status().Voters, removed)
	})
}

func TestOutageOpensNoFullMesh(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		received := func(size int) int {
			d := testcluster.New(t, testcluster.Discover(size)).Up()
			defer func() { d.Kill(d.Running()...) }()
			founder := slices.MinFunc(d.Running(), func(a, b *testcluster.Node) int { return strings.Compare(a.Address, b.Address) })
			host := d.Except(d.Voters()...)[0].Host
			d.Crash(slices.DeleteFunc(d.Voters(), func(in *testcluster.Node) bool { return in == founder })[:3]...)
			time.Sleep(10 * time.Second)
			before := host.Stats().Received
			time.Sleep(10 * time.Second)
			return host.Stats().Received - before
		}
		require.InEpsilon(t, received(6), received(20), 0.25)
	})
}

func TestLockCostsTheSameAmongManyInstances(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		const pairs = 200
		bytesPerPair := func(size int) (bytes int) {
			d := testcluster.New(t, testcluster.Discover(size)).Up()
			defer func() { d.Kill(d.Running()...) }()
			caller := d.Voters()[0]
			require.NoError(t, caller.Hold("name").Release(testenv.Within(t, time.Second)))
			for _, in := range d.Running() {
				bytes -= in.Host.Stats().Received
			}
			for range pairs {
				require.NoError(t, caller.Hold("name").Release(testenv.Within(t, time.Second)))
			}
			for _, in := range d.Running() {
				bytes += in.Host.Stats().Received
			}
			t.Logf("%d instances: %d bytes", size, bytes/pairs)
			return bytes / pairs
		}
		require.InEpsilon(t, bytesPerPair(5), bytesPerPair(100), 0.25)
	})
}
