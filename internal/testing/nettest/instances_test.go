package nettest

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
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// foundingTime bounds how long instances that all answer take to get a cluster: the list settles, and the grace period passes.
const foundingTime = 16 * time.Second

func TestInstancesScale(t *testing.T) {
	for _, groups := range []int{1, 3} {
		t.Run(fmt.Sprint(groups, " groups"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDeployment(t, newNetwork())
				d.configure = func(o *quorumlock.Options) { o.Groups = groups }
				d.add(1)
				d.awaitHealthy(foundingTime)
				first, id := d.instances[0].holdBoth(), d.instances[0].Status().ClusterID

				for _, in := range d.add(11) {
					require.NoError(t, in.Ready(within(t, 5*time.Second)))
				}
				require.Equal(t, d.instances[:1], d.voters(), "the newcomers could block the quorum")
				d.awaitHealthy(2 * foundingTime)
				first()
				stay := d.except(d.voters()...)[:2]
				held := []func(){stay[0].holdBoth(), stay[1].holdBoth()}
				require.Less(t, d.stop(d.except(stay...)...), 5*time.Second)
				d.awaitHealthy(3 * time.Second)
				held[0]()
				held[1]()
				require.Equal(t, id, stay[0].Status().ClusterID)

				last := stay[0].hold("name")
				require.Less(t, d.stop(stay...), 2*time.Second)
				d.add(5)
				d.awaitHealthy(foundingTime)
				require.Greater(t, d.instances[0].hold("name").Token(), last.Token())
			})
		})
	}
}

func TestRollingUpdateCostsNoLock(t *testing.T) {
	for _, size := range []int{1, 2, 3, 5, 8} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDeployment(t, newNetwork()).up(size)
				id := d.instances[0].Status().ClusterID
				var held []func()
				for _, old := range slices.Clone(d.instances) {
					next := d.add(1)[0]
					require.NoError(t, next.Ready(within(t, 3*time.Second)))
					held = append(held, next.holdBoth())
					require.Less(t, d.stop(old), 2*time.Second)
				}
				d.awaitHealthy(10 * time.Second)
				for _, requireHeld := range held {
					requireHeld()
				}
				s := d.instances[0].Status()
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
	for name, lose := range map[string]func(d *deployment, lost []*instance){
		"deleted":      func(d *deployment, lost []*instance) { d.kill(lost...) },
		"still listed": func(d *deployment, lost []*instance) { d.crash(lost...) },
		"restarted": func(d *deployment, lost []*instance) {
			d.crash(lost...)
			lost[0].start()
			lost[1].reboot().start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDeployment(t, newNetwork()).up(7)
				lost := d.voters()[:2]
				var holds []*quorumlock.Hold
				for _, in := range d.except(lost...) {
					holds = append(holds, in.hold(in.name))
				}
				lose(d, lost)
				time.Sleep(3 * time.Second) // until then the others may still look healthy
				d.awaitHealthy(15 * time.Second)
				for _, hold := range holds {
					require.NoError(t, hold.Validate(within(t, time.Second)))
				}
			})
		})
	}
}

func TestSilentVoterStaysWithoutASubstitute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(5)
		voters, cut := d.instances[0].Status().Voters, d.voters()[1]
		heal := d.partition(cut)
		time.Sleep(time.Minute)
		heal()
		d.awaitHealthy(15 * time.Second)
		require.Equal(t, voters, cut.Status().Voters)
	})
}

func TestVotersSpreadOverZones(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, zones := newDeployment(t, newNetwork()), make(map[*instance]string)
		var requireHeld func()
		for _, zone := range []string{"a", "b", "c"} {
			d.configure = func(o *quorumlock.Options) { o.Zone = zone }
			for _, in := range d.add(5) {
				zones[in] = zone
			}
			if d.awaitHealthy(time.Minute); requireHeld == nil {
				requireHeld = d.instances[0].holdBoth()
			}
		}
		time.Sleep(40 * time.Second) // until all are proven
		require.NoError(t, d.checkHealthy())
		votes := make(map[string]int)
		for _, in := range d.voters() {
			votes[zones[in]]++
		}
		require.Equal(t, []int{1, 2, 2}, slices.Sorted(maps.Values(votes)))
		requireHeld()

		voters := d.instances[0].Status().Voters
		time.Sleep(30 * time.Second)
		require.Equal(t, voters, d.instances[0].Status().Voters)
	})
}

func TestClusterOutlivesItsNameServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(7)
		client := d.except(d.voters()...)[0]
		requireHeld := client.holdBoth()
		d.answerWith(func(*instance) ([]string, error) { return nil, errors.New("no name server") })
		time.Sleep(time.Minute)
		d.stop(d.voters()[0])
		d.awaitHealthy(5 * time.Second)
		requireHeld()
		require.Contains(t, strings.Join(client.Status().Warnings, "\n"), "no name server")
	})
}

// Traffic that grew with the square of their number would end at a few hundred instances.
func TestIdleInstancesTalkOnlyToVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		received := func(size int) int {
			d := newDeployment(t, newNetwork()).up(size)
			defer func() { d.kill(d.instances...) }()
			time.Sleep(10 * time.Second)
			host := d.except(d.voters()...)[0].host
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
		d, ctx := newDeployment(t, newNetwork()).up(6), within(t, time.Hour)
		audit := quorumlock.Audit{By: "operator", Reason: "test"}
		for _, in := range []*instance{d.except(d.voters()...)[0], d.voters()[0], d.voters()[1]} {
			admin, holder := in.Admin(), d.except(in)[0]
			for _, name := range []string{"name", "fast/name"} {
				hold := holder.hold(name)
				require.ErrorIs(t, admin.ForceRelease(ctx, name, hold.Token()+1, audit), quorumlock.ErrNotHeld)
				require.NoError(t, admin.ForceRelease(ctx, name, hold.Token(), audit))
				<-hold.Done()
				require.ErrorIs(t, hold.Err(), quorumlock.ErrRevoked)
			}
			hold := holder.hold("name")
			require.NoError(t, admin.ForceClose(ctx, hold.Session().ID(), audit))
			<-hold.Done()

			var backup bytes.Buffer
			require.NoError(t, admin.Backup(ctx, &backup))
			info, err := quorumlock.InspectBackup(&backup)
			require.NoError(t, err)
			require.Equal(t, "quorumlock", info.Cluster)

			members, err := admin.Members(ctx)
			require.NoError(t, err)
			require.Len(t, members, quorumlock.MaxVoters)
			require.ErrorIs(t, admin.TransferLeadership(ctx, 1000), quorumlock.ErrNotMember)
			require.ErrorIs(t, admin.AddReplica(ctx, 1000, "app.test:7000"), quorumlock.ErrMember)
		}
		admin, follower := d.except(d.voters()...)[0].Admin(), d.voters()[1]
		require.NoError(t, admin.TransferLeadership(ctx, follower.Status().ReplicaID))
		time.Sleep(2 * time.Second)
		require.Equal(t, follower, d.voters()[0])

		removed := d.voters()[1].Status().ReplicaID
		require.NoError(t, admin.RemoveReplica(ctx, removed))
		time.Sleep(2 * time.Second)
		d.awaitHealthy(5 * time.Second)
		require.NotContains(t, follower.Status().Voters, removed)
	})
}

func TestOutageOpensNoFullMesh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		received := func(size int) int {
			d := newDeployment(t, newNetwork()).up(size)
			defer func() { d.kill(d.instances...) }()
			founder := slices.MinFunc(d.instances, func(a, b *instance) int { return strings.Compare(a.address, b.address) })
			host := d.except(d.voters()...)[0].host
			d.crash(slices.DeleteFunc(d.voters(), func(in *instance) bool { return in == founder })[:3]...)
			time.Sleep(10 * time.Second)
			before := host.Stats().Received
			time.Sleep(10 * time.Second)
			return host.Stats().Received - before
		}
		require.InEpsilon(t, received(6), received(20), 0.25)
	})
}

func TestLockCostsTheSameAmongManyInstances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pairs = 200
		bytesPerPair := func(size int) (bytes int) {
			d := newDeployment(t, newNetwork()).up(size)
			defer func() { d.kill(d.instances...) }()
			caller := d.voters()[0]
			require.NoError(t, caller.hold("name").Release(within(t, time.Second)))
			for _, in := range d.instances {
				bytes -= in.host.Stats().Received
			}
			for range pairs {
				require.NoError(t, caller.hold("name").Release(within(t, time.Second)))
			}
			for _, in := range d.instances {
				bytes += in.host.Stats().Received
			}
			t.Logf("%d instances: %d bytes", size, bytes/pairs)
			return bytes / pairs
		}
		require.InEpsilon(t, bytesPerPair(5), bytesPerPair(testenv.Sized(100, 15)), 0.25)
	})
}
