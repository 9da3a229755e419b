package discovery_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func requireExcludedBy(in *testcluster.Node, hold *quorumlock.Hold) {
	in.Cluster.T.Helper()
	_, err := in.TryAcquire(testenv.Within(in.Cluster.T, 15*time.Second), hold.Name())
	require.ErrorIs(in.Cluster.T, err, quorumlock.ErrHeld)
	require.NoError(in.Cluster.T, hold.Err())
}

// upWithJoin starts a cluster of n instances that all have Join.
func upWithJoin(d *testcluster.Cluster, n int) *testcluster.Cluster {
	founder := d.Grow(1).Running()[0]
	d.Configure = func(o *quorumlock.Options) { o.Join = true }
	d.Grow(n).Terminate(founder)
	d.AwaitHealthy(time.Minute)
	return d
}

// foundRival starts an instance that founds a second cluster without evidence of the first.
func foundRival(d *testcluster.Cluster) (rival *testcluster.Node, hold *quorumlock.Hold, heal func()) {
	rival = d.Schedule()
	heal = d.Partition(rival)
	splitList(d, []*testcluster.Node{rival}, testcluster.Addresses(d.Running()...), nil)
	return rival, rival.Start().Hold("name"), heal
}

func TestRivalsThatListEachOtherMerge(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3)).Up()
		rival, hold, heal := foundRival(d)
		all, dead := testcluster.Addresses(d.Running()...), d.Schedule().Address
		d.List.AnswerWith(func(in *testcluster.Node) ([]string, error) {
			if in == rival {
				return append(slices.Clone(all), dead), nil
			}
			return all, nil
		})
		heal()
		d.AwaitHealthy(15 * time.Second)
		requireExcludedBy(d.Running()[0], hold)
	})
}

func TestTokensGrowAfterTheNewerClusterYields(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3)).Up()
		rival, hold, heal := foundRival(d)
		heal()
		listOnly(d, d.Except(rival)...)
		requireLostWithin(t, 30*time.Second, hold)
		d.List.AnswerWith(nil)
		d.AwaitHealthy(time.Minute)
		require.Greater(t, rival.Hold("other").Token(), hold.Token())
	})
}

func TestCachedAnswerWithAReusedAddressStopsNothing(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net := simnet.New(simnet.Config{})
		d, other := testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(1)).Up(), testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(0))
		old, before := d.Running()[0], time.Now()
		time.Sleep(time.Millisecond)
		hold := d.Add(3)[0].Hold("name")
		d.Terminate(old)
		old.Host.Boot()
		stranger := other.ScheduleOn(old.Host)
		heal := d.Partition(stranger) // a last call to the old address would delay its bootstrap by 30 s
		stranger.Start()
		other.AwaitHealthy(time.Minute)
		heal()
		d.List.AnswerWith(func(*testcluster.Node) ([]string, error) { return d.List.At(before), nil })
		time.Sleep(4 * time.Second)
		require.Less(t, time.Since(before), 30*time.Second)
		d.List.AnswerWith(nil)
		require.NoError(t, d.CheckHealthy())
		require.NoError(t, hold.Err())
	})
}

func TestVoterStaysAlthoughItListsAnotherDeployment(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net := simnet.New(simnet.Config{})
		d, other := upWithJoin(testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(0)), 3), upWithJoin(testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(0)), 2)
		misled, hold := d.Voters()[2], d.Voters()[0].Hold("name")
		own, foreign := testcluster.Addresses(d.Running()...), testcluster.Addresses(other.Running()...)
		listOnly(other, append(other.Except(), misled)...)
		d.List.AnswerWith(func(in *testcluster.Node) ([]string, error) {
			if in == misled {
				return slices.Concat(own, foreign), nil
			}
			return own, nil
		})
		time.Sleep(10 * time.Second)
		requireExcludedBy(misled, hold)
	})
}

func TestFoundingAfterADeadAddressWasReused(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net := simnet.New(simnet.Config{})
		d, other := testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(2)).Up(), testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(0))
		dead := d.Running()[0]
		d.Crash(dead)
		heal := d.Partition(dead)
		other.ScheduleOn(dead.Host).Start()
		time.Sleep(35 * time.Second)
		heal()
		listOnly(d, d.Running()...)
		d.AwaitHealthy(stopTime + time.Minute)
	})
}

func TestJoinsOneVoterThatListsTheDead(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1)).Up()
		old, added, dead := d.Running()[0], d.Schedule(), d.Schedule()
		d.List.AnswerWith(func(in *testcluster.Node) ([]string, error) {
			if in == old {
				return testcluster.Addresses(old, added, dead), nil
			}
			return testcluster.Addresses(old, added), nil
		})
		added.Start()
		d.AwaitHealthy(2 * time.Minute)
	})
}

func TestFailedFoundingKeepsRemaining(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d, ctx := testcluster.New(t, testcluster.Discover(3)).Up(), testenv.Within(t, time.Hour)
		holder, other, id := d.Voters()[2], d.Voters()[0], d.Running()[0].Status().ClusterID
		holds := make(map[string]*quorumlock.Hold)
		for _, name := range []string{"released", "kept"} {
			session, err := holder.OpenSession(ctx, quorumlock.TTL(3*time.Minute))
			require.NoError(t, err)
			holds[name], err = session.Acquire(ctx, name)
			require.NoError(t, err)
		}
		promised := time.Now().Add(holds["kept"].Remaining())
		heal := d.Partition(holder)
		splitList(d, []*testcluster.Node{holder}, testcluster.Addresses(d.Running()...), nil)
		requireLostWithin(t, stopTime+30*time.Second, holds["kept"])
		heal()
		d.List.AnswerWith(nil)
		d.AwaitHealthy(15 * time.Second)
		require.Equal(t, id, holder.Status().ClusterID)

		require.ErrorIs(t, holds["released"].Release(ctx), quorumlock.ErrLost)
		other.Hold("released")
		require.Greater(t, time.Until(promised), 10*time.Second)
		other.Hold("kept")
		require.WithinRange(t, time.Now(), promised, promised.Add(time.Second))
	})
}

func TestCutOffInstanceSparesAnotherDeployment(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net := simnet.New(simnet.Config{})
		other := upWithJoin(testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(0)), 2)
		d := testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(3)).Up()
		misled, hold := d.Voters()[2], other.Running()[0].Hold("name")
		heal := d.Partition(misled)
		time.Sleep(31 * time.Second)
		listOnly(other, append(other.Except(), misled)...)
		listOnly(d, slices.Concat(d.Running(), other.Running())...)
		time.Sleep(5 * time.Second)
		d.List.AnswerWith(nil)
		other.List.AnswerWith(nil)
		heal()
		d.AwaitHealthy(time.Minute)
		require.NoError(t, hold.Err())
		require.NoError(t, other.CheckHealthy())
	})
}

func TestSingleVotersWithDifferentListsStayApart(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net := simnet.New(simnet.Config{})
		d, other := testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(1)).Up(), testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(1)).Up()
		a, b := d.Running()[0], other.Running()[0]
		listOnly(d, a, b, d.Schedule())
		listOnly(other, a, b)
		time.Sleep(5 * time.Second)
		require.NotEqual(t, a.Status().ClusterID, b.Status().ClusterID)
	})
}

func TestRivalsMergeDespiteADeadVoter(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3)).Up()
		rival, _, heal := foundRival(d)
		all := testcluster.Addresses(d.Running()...)
		d.Crash(d.Running()[2])
		running := testcluster.Addresses(d.Running()...)
		d.List.AnswerWith(func(in *testcluster.Node) ([]string, error) {
			if in == rival {
				return running, nil
			}
			return all, nil
		})
		heal()
		time.Sleep(10 * time.Second)
		requireExcludedBy(rival, d.Running()[0].Hold("other"))
	})
}

// The clock of its founder makes the predecessor look newer.
func TestSuccessorOutlivesItsPredecessor(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		founder, _ := addWithClock(d, time.Hour)
		d.AwaitHealthy(time.Minute)
		d.Grow(2).Terminate(founder)
		cut := d.Running()[0]
		heal := d.Partition(cut)
		splitList(d, []*testcluster.Node{cut}, testcluster.Addresses(d.Running()...), nil)
		time.Sleep(50 * time.Second)
		hold := cut.Hold("name")
		d.List.AnswerWith(nil)
		time.Sleep(3 * time.Second)
		heal()
		d.AwaitHealthy(time.Minute)
		require.NoError(t, hold.Err())
	})
}

// A founder that is paused in its grace period takes its first token after a later cluster has.
func TestMergeKeepsTheHigherTokens(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		first, clock := addWithClock(d, 0)
		time.Sleep(5 * time.Second)
		clock.Suspend()
		rival, _, heal := foundRival(d)
		time.Sleep(time.Second)
		clock.Thaw()
		token := first.Hold("other").Token()
		time.Sleep(time.Second)
		heal()
		d.List.AnswerWith(nil)
		d.AwaitHealthy(time.Minute)
		require.Greater(t, rival.Hold("third").Token(), token)
	})
}

func TestPairsThatListOneForeignAddressStayApart(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net := simnet.New(simnet.Config{})
		a, b := upWithJoin(testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(0)), 2), upWithJoin(testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(0)), 2)
		x, y := a.Voters()[0], b.Voters()[0]
		hold := x.Hold("name")
		listOnly(a, append(a.Except(), y)...)
		listOnly(b, append(b.Except(), x)...)
		time.Sleep(45 * time.Second)
		require.NotEqual(t, x.Status().ClusterID, y.Status().ClusterID)
		require.NoError(t, hold.Err())
		require.NoError(t, a.CheckHealthy())
	})
}
