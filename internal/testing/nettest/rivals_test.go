package nettest

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func (in *instance) requireExcludedBy(hold *quorumlock.Hold) {
	in.d.t.Helper()
	_, err := in.TryAcquire(within(in.d.t, 15*time.Second), hold.Name())
	require.ErrorIs(in.d.t, err, quorumlock.ErrHeld)
	require.NoError(in.d.t, hold.Err())
}

// upWithJoin starts a cluster of n instances that all have Join.
func (d *deployment) upWithJoin(n int) *deployment {
	founder := d.up(1).instances[0]
	d.configure = func(o *quorumlock.Options) { o.Join = true }
	d.up(n).stop(founder)
	d.awaitHealthy(time.Minute)
	return d
}

// foundRival starts an instance that founds a second cluster without evidence of the first.
func (d *deployment) foundRival() (rival *instance, hold *quorumlock.Hold, heal func()) {
	rival = d.schedule()
	heal = d.partition(rival)
	d.splitList([]*instance{rival}, addressesOf(d.instances...), nil)
	return rival, rival.start().hold("name"), heal
}

func TestRivalsThatListEachOtherMerge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(3)
		rival, hold, heal := d.foundRival()
		all, dead := addressesOf(d.instances...), d.schedule().address
		d.answerWith(func(in *instance) ([]string, error) {
			if in == rival {
				return append(slices.Clone(all), dead), nil
			}
			return all, nil
		})
		heal()
		d.awaitHealthy(15 * time.Second)
		d.instances[0].requireExcludedBy(hold)
	})
}

func TestTokensGrowAfterTheNewerClusterYields(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(3)
		rival, hold, heal := d.foundRival()
		heal()
		d.listOnly(d.except(rival)...)
		requireLostWithin(t, 30*time.Second, hold)
		d.answerWith(nil)
		d.awaitHealthy(time.Minute)
		require.Greater(t, rival.hold("other").Token(), hold.Token())
	})
}

func TestCachedAnswerWithAReusedAddressStopsNothing(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork()
		d, other := newDeployment(t, net).up(1), newDeployment(t, net)
		old, before := d.instances[0], time.Now()
		time.Sleep(time.Millisecond)
		hold := d.add(3)[0].hold("name")
		d.stop(old)
		old.host.Boot()
		other.scheduleOn(old.host).start()
		other.awaitHealthy(time.Minute)
		d.answerWith(func(*instance) ([]string, error) { return d.listAt(before), nil })
		time.Sleep(4 * time.Second)
		require.Less(t, time.Since(before), 30*time.Second)
		d.answerWith(nil)
		require.NoError(t, d.checkHealthy())
		require.NoError(t, hold.Err())
	})
}

func TestVoterStaysAlthoughItListsAnotherDeployment(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork()
		d, other := newDeployment(t, net).upWithJoin(3), newDeployment(t, net).upWithJoin(2)
		misled, hold := d.voters()[2], d.voters()[0].hold("name")
		own, foreign := addressesOf(d.instances...), addressesOf(other.instances...)
		other.listOnly(append(other.except(), misled)...)
		d.answerWith(func(in *instance) ([]string, error) {
			if in == misled {
				return slices.Concat(own, foreign), nil
			}
			return own, nil
		})
		time.Sleep(10 * time.Second)
		misled.requireExcludedBy(hold)
	})
}

func TestFoundingAfterADeadAddressWasReused(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork()
		d, other := newDeployment(t, net).up(2), newDeployment(t, net)
		dead := d.instances[0]
		d.crash(dead)
		heal := d.partition(dead)
		other.scheduleOn(dead.host).start()
		time.Sleep(35 * time.Second)
		heal()
		d.listOnly(d.instances...)
		d.awaitHealthy(time.Minute)
	})
}

func TestJoinsOneVoterThatListsTheDead(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(1)
		old, added, dead := d.instances[0], d.schedule(), d.schedule()
		d.answerWith(func(in *instance) ([]string, error) {
			if in == old {
				return addressesOf(old, added, dead), nil
			}
			return addressesOf(old, added), nil
		})
		added.start()
		d.awaitHealthy(2 * time.Minute)
	})
}

func TestFailedFoundingKeepsRemaining(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, ctx := newDeployment(t, newNetwork()).up(3), within(t, time.Hour)
		holder, other, id := d.voters()[2], d.voters()[0], d.instances[0].Status().ClusterID
		holds := make(map[string]*quorumlock.Hold)
		for _, name := range []string{"released", "kept"} {
			session, err := holder.OpenSession(ctx, quorumlock.TTL(90*time.Second))
			require.NoError(t, err)
			holds[name], err = session.Acquire(ctx, name)
			require.NoError(t, err)
		}
		promised := time.Now().Add(holds["kept"].Remaining())
		heal := d.partition(holder)
		d.splitList([]*instance{holder}, addressesOf(d.instances...), nil)
		requireLostWithin(t, 30*time.Second, holds["kept"])
		heal()
		d.answerWith(nil)
		d.awaitHealthy(15 * time.Second)
		require.Equal(t, id, holder.Status().ClusterID)

		require.ErrorIs(t, holds["released"].Release(ctx), quorumlock.ErrLost)
		other.hold("released")
		require.Greater(t, time.Until(promised), 10*time.Second)
		other.hold("kept")
		require.WithinRange(t, time.Now(), promised, promised.Add(time.Second))
	})
}

func TestCutOffInstanceSparesAnotherDeployment(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork()
		other := newDeployment(t, net).upWithJoin(2)
		d := newDeployment(t, net).up(3)
		misled, hold := d.voters()[2], other.instances[0].hold("name")
		heal := d.partition(misled)
		time.Sleep(31 * time.Second)
		other.listOnly(append(other.except(), misled)...)
		d.listOnly(slices.Concat(d.instances, other.instances)...)
		time.Sleep(5 * time.Second)
		d.answerWith(nil)
		other.answerWith(nil)
		heal()
		d.awaitHealthy(time.Minute)
		require.NoError(t, hold.Err())
		require.NoError(t, other.checkHealthy())
	})
}

func TestSingleVotersWithDifferentListsStayApart(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork()
		d, other := newDeployment(t, net).up(1), newDeployment(t, net).up(1)
		a, b := d.instances[0], other.instances[0]
		d.listOnly(a, b, d.schedule())
		other.listOnly(a, b)
		time.Sleep(5 * time.Second)
		require.NotEqual(t, a.Status().ClusterID, b.Status().ClusterID)
	})
}

func TestRivalsMergeDespiteADeadVoter(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(3)
		rival, _, heal := d.foundRival()
		all := addressesOf(d.instances...)
		d.crash(d.instances[2])
		running := addressesOf(d.instances...)
		d.answerWith(func(in *instance) ([]string, error) {
			if in == rival {
				return running, nil
			}
			return all, nil
		})
		heal()
		time.Sleep(10 * time.Second)
		rival.requireExcludedBy(d.instances[0].hold("other"))
	})
}

// The clock of its founder makes the predecessor look newer.
func TestSuccessorOutlivesItsPredecessor(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork())
		founder, _ := d.addWithClock(time.Hour)
		d.awaitHealthy(time.Minute)
		d.up(2).stop(founder)
		cut := d.instances[0]
		heal := d.partition(cut)
		d.splitList([]*instance{cut}, addressesOf(d.instances...), nil)
		time.Sleep(50 * time.Second)
		hold := cut.hold("name")
		d.answerWith(nil)
		time.Sleep(3 * time.Second)
		heal()
		d.awaitHealthy(time.Minute)
		require.NoError(t, hold.Err())
	})
}

// A founder that is paused in its grace period takes its first token after a later cluster has.
func TestMergeKeepsTheHigherTokens(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork())
		first, clock := d.addWithClock(0)
		time.Sleep(5 * time.Second)
		clock.Suspend()
		rival, _, heal := d.foundRival()
		time.Sleep(time.Second)
		clock.Thaw()
		token := first.hold("other").Token()
		time.Sleep(time.Second)
		heal()
		d.answerWith(nil)
		d.awaitHealthy(time.Minute)
		require.Greater(t, rival.hold("third").Token(), token)
	})
}

func TestPairsThatListOneForeignAddressStayApart(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork()
		a, b := newDeployment(t, net).upWithJoin(2), newDeployment(t, net).upWithJoin(2)
		x, y := a.voters()[0], b.voters()[0]
		hold := x.hold("name")
		a.listOnly(append(a.except(), y)...)
		b.listOnly(append(b.except(), x)...)
		time.Sleep(45 * time.Second)
		require.NotEqual(t, x.Status().ClusterID, y.Status().ClusterID)
		require.NoError(t, hold.Err())
		require.NoError(t, a.checkHealthy())
	})
}
