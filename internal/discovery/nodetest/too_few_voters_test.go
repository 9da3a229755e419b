package discovery_test

import (
	"fmt"
	"os"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// awaitTooFewVoters waits until each instance is degraded for the given problem, and can still lock.
func awaitTooFewVoters(instances []*testcluster.Node, limit time.Duration, problem string, voters, wanted int) {
	t := instances[0].Cluster.T
	t.Helper()
	testenv.Await(t, limit, func() error {
		for _, in := range instances {
			if h := in.Status().Health; h.Level != quorumlock.HealthDegraded || h.Voters != voters || h.WantedVoters != wanted {
				return fmt.Errorf("%s wants %d voters: %v", in.Name, h.WantedVoters, h)
			}
		}
		return nil
	})
	for _, in := range instances {
		s := in.Status()
		require.Contains(t, s.Health.Summary, fmt.Sprintf("%s; the cluster should have %d voters, and has %d", problem, wanted, voters))
		require.Contains(t, s.Warnings, s.Health.String())
		require.NotZero(t, s.Health.Since)
		require.True(t, s.Ready)
	}
}

// requireEnoughVotersFor lets time pass, in which no instance may report too few voters.
func requireEnoughVotersFor(d *testcluster.Cluster, duration time.Duration) {
	d.T.Helper()
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(time.Second / 2) {
		for _, in := range d.Running() {
			h := in.Status().Health
			require.Equal(d.T, h.Voters, h.WantedVoters, "%s: %v", in.Name, h)
		}
	}
}

// breakDirectory puts a file in the place of an instance's directory.
func breakDirectory(in *testcluster.Node) (repair func()) {
	t, dir := in.Cluster.T, in.Options.Dir
	require.NoError(t, os.Rename(dir, dir+".gone"))
	require.NoError(t, os.WriteFile(dir, nil, 0o600))
	return func() { require.NoError(t, os.Remove(dir)) }
}

func skipUnlessOpenDirectoriesMove(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows cannot rename a directory that has open files")
	}
}

func TestFailedDiskDegradesEveryInstance(t *testing.T) {
	skipUnlessOpenDirectoriesMove(t)
	for _, instances := range []int{3, 5} {
		synctest.Test(t, func(t *testing.T) {
			log := new(testenv.Lines)
			d := testcluster.New(t, testcluster.Discover(instances), func(o *quorumlock.Options) { o.Logger = log.Logger() }).Up()
			victim := d.Voters()[0]
			repair := breakDirectory(victim)
			time.Sleep(20 * time.Second)
			awaitTooFewVoters(d.Nodes, 10*time.Second, victim.Address+") cannot host a replica", instances-2, instances)
			for _, in := range d.Nodes {
				require.Contains(t, diagnose(in).NextStep(), "writable Dir")
			}
			require.Contains(t, log.String(), "the cluster has too few voters")

			repair()
			d.AwaitHealthy(2 * time.Minute)
		})
	}
}

func TestFailedDiskThatCostsNoVoteIsHealthy(t *testing.T) {
	testenv.SkipSlow(t)
	for _, instances := range []int{2, 4} {
		synctest.Test(t, func(t *testing.T) {
			d := testcluster.New(t, testcluster.Discover(instances)).Up()
			breakDirectory(d.Except(d.Voters()...)[0])
			requireEnoughVotersFor(d, 100*time.Second)
		})
	}
}

func TestInstanceThatFreezesBesideANewcomerDegradesTheOthers(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(2)).Up()
		time.Sleep(time.Minute)
		frozen := d.Except(d.Voters()...)[0]
		d.Grow(1)
		frozen.Host.Freeze(true)
		awaitTooFewVoters(d.Except(frozen), 20*time.Second, frozen.Address+") does not respond", 1, 3)
		require.Contains(t, diagnose(d.Voters()[0]).NextStep(), "Restart or replace")

		d.Kill(frozen)
		d.AwaitHealthy(10 * time.Second) // two instances allow no more
	})
}

func TestListedInstanceThatNeverStartsDegradesTheOthers(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(2)).Up()
		absent := d.Schedule()
		requireEnoughVotersFor(d, 80*time.Second)
		awaitTooFewVoters(d.Running(), 20*time.Second, absent.Address+" does not respond", 1, 3)
	})
}

func TestNewInstanceInACrashLoopDegradesTheOthersDuringEachBackoff(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(2)).Up()
		time.Sleep(time.Minute)
		crashing := d.Schedule()
		for range 3 {
			crashing.Start()
			time.Sleep(10 * time.Second)
			d.Crash(crashing)
			time.Sleep(15 * time.Second)
			for _, in := range d.Running() {
				h := in.Status().Health
				require.NotEqual(t, quorumlock.HealthOK, h.Level, "%v", h)
				require.Contains(t, h.Summary, crashing.Address)
			}
		}
	})
}

func TestInstanceThatNeverCatchesUpDegradesTheOthers(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(2)).Up()
		healthy := d.Running()
		resume := make(chan struct{})
		defer close(resume)
		d.Configure = func(o *quorumlock.Options) {
			probe.Overrides(o).Platform.Disk = lab.InjectErrors(lab.MachineDisk, func() error {
				<-resume
				return nil
			})
		}
		stuck := d.Add(1)[0]
		awaitTooFewVoters(healthy, 100*time.Second, stuck.Address+") has not caught up with the leader", 1, 3)
		require.NotEqual(t, quorumlock.HealthOK, stuck.Status().Health.Level)
	})
}

func TestTooFewVotersOutlastAChangeOfTheLeader(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(4)).Up()
		absent := d.Schedule()
		problem := absent.Address + " does not respond"
		awaitTooFewVoters(d.Running(), 100*time.Second, problem, 3, 5)

		voters := d.Voters()
		voters[0].Transfer(testenv.Within(t, time.Minute), voters[1].Status().ReplicaID)
		time.Sleep(5 * time.Second)
		require.Equal(t, voters[1], d.Voters()[0])
		awaitTooFewVoters(d.Running(), 5*time.Second, problem, 3, 5)
	})
}

// Some instance is always starting or stopping, so the list allows more voters throughout.
func TestOrdinaryChangesHaveEnoughVoters(t *testing.T) {
	testenv.SkipSlow(t)
	stop := func(d *testcluster.Cluster, in *testcluster.Node) {
		require.NoError(d.T, in.Shutdown(testenv.Within(d.T, 15*time.Second)))
		in.Stop()
	}
	t.Run("slow update", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			d := testcluster.New(t, testcluster.Discover(2)).Up()
			for _, old := range d.Running() {
				successor := d.Schedule()
				requireEnoughVotersFor(d, 40*time.Second)
				successor.Start()
				requireEnoughVotersFor(d, 15*time.Second)
				stop(d, old)
				requireEnoughVotersFor(d, 30*time.Second)
				d.Delete(old)
			}
		})
	})
	t.Run("scale up and down", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			d := testcluster.New(t, testcluster.Discover(1)).Up()
			requireEnoughVotersFor(d, 2*time.Minute)
			added := d.Add(2)
			requireEnoughVotersFor(d, 70*time.Second)
			require.NoError(t, d.CheckHealthy())
			stop(d, added[0])
			requireEnoughVotersFor(d, time.Minute)
		})
	})
}
