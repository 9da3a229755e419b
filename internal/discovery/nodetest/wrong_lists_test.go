package discovery_test

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/discovery"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// listOnly makes every answer name these instances.
func listOnly(d *testcluster.Cluster, instances ...*testcluster.Node) {
	d.List.AnswerWith(func(*testcluster.Node) ([]string, error) { return testcluster.Addresses(instances...), nil })
}

// splitList gives the instances of side a list of themselves, and the others the given answer.
func splitList(d *testcluster.Cluster, side []*testcluster.Node, others []string, err error) {
	d.List.AnswerWith(func(in *testcluster.Node) ([]string, error) {
		if slices.Contains(side, in) {
			return testcluster.Addresses(side...), nil
		}
		return others, err
	})
}

func awaitWarning(in *testcluster.Node, text string) {
	in.Cluster.T.Helper()
	testenv.Await(in.Cluster.T, 10*time.Second, func() error {
		if got := in.Warnings(); !strings.Contains(got, text) {
			return fmt.Errorf("%s has the warnings %q", in.Address, got)
		}
		return nil
	})
}

func requireLostWithin(t *testing.T, limit time.Duration, hold *quorumlock.Hold) {
	t.Helper()
	select {
	case <-hold.Done():
	case <-time.After(limit):
	}
	require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)
}

func TestNoFoundingBesideADelistedCluster(t *testing.T) {
	testenv.SkipSlow(t)
	for name, c := range map[string]struct {
		age, cachedFor time.Duration // of the old instance, and of its last answer
		err            error
	}{
		"its answer is cached":     {0, 30 * time.Second, nil},
		"its answer never changes": {30 * time.Second, time.Hour, nil},
		"its list fails":           {0, time.Hour, errors.New("no name server")},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(1)).Up()
				old := d.Running()[0]
				requireHeld := holdBoth(old)
				listOnly(d, old)
				added := d.Add(2)
				time.Sleep(c.age + time.Second)

				splitList(d, added, testcluster.Addresses(old), c.err)
				defer time.AfterFunc(c.cachedFor, func() { listOnly(d, added...) }).Stop()
				requireWaits(added[0], discovery.NameAt(old.Address)+" is running, but is missing")
				requireHeld()
				d.Terminate(old)
				if c.cachedFor < time.Minute { // its own list has lacked it, so it might have been listed again behind a cache
					time.Sleep(30 * time.Second)
				}
				d.AwaitHealthy(foundingTime + 5*time.Second)
			})
		})
	}
}

func TestFoundingEndsIfAnyInstanceReachesTheOldCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1)).Up()
		old := d.Running()[0]
		listOnly(d, old)
		added := d.Add(2)
		time.Sleep(30 * time.Second)
		d.Net.Partition(old.Host, added[0].Host) // the founder
		heal := d.Net.Partition(old.Host, added[1].Host)
		splitList(d, added, testcluster.Addresses(old), nil)
		testenv.Await(t, time.Minute, func() error {
			if h := added[1].Status().Health; !strings.Contains(h.Summary, "grants no locks") {
				return errors.New(h.Summary)
			}
			return nil
		})
		heal()
		requireWaits(added[0], discovery.NameAt(old.Address)+" is running, but is missing")
	})
}

func TestReusedAddressOnlyDelaysAFounding(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net := simnet.New(simnet.Config{})
		other, d := testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(1)).Up(), testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(0))
		listOnly(d, other.Running()[0])
		d.Add(1)
		time.Sleep(time.Second)
		d.List.AnswerWith(nil)
		d.AwaitHealthy(time.Minute)
		require.NoError(t, other.CheckHealthy())
	})
}

func TestUnlistedClusterStopsForItsSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3)).Up()
		var holds []*quorumlock.Hold
		for _, in := range d.Running() {
			holds = append(holds, in.Hold(in.Name))
		}
		time.Sleep(20 * time.Second) // no cached answer is then older than the voters
		successor := d.Schedule()
		heal := d.Partition(successor)
		listOnly(d, successor)
		requireHeld := holdBoth(successor.Start())

		heal()
		time.Sleep(4 * time.Second)
		for _, hold := range holds {
			require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)
		}
		requireWaits(d.Running()[0], d.Running()[0].Address+" is missing from the discovery list")
		d.List.AnswerWith(nil)
		d.AwaitHealthy(15 * time.Second)
		requireHeld()
	})
}

func TestReplacedClusterStopsWhateverItsListSays(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3)).Up()
		cut, hold := d.Voters()[2], d.Voters()[1].Hold("name")
		heal := d.Partition(cut)
		splitList(d, []*testcluster.Node{cut}, testcluster.Addresses(d.Running()...), nil) // their answers hide the drop for good
		time.Sleep(stopTime + 45*time.Second)
		requireHeld := holdBoth(cut)
		require.NoError(t, hold.Err())

		heal()
		requireLostWithin(t, 5*time.Second, hold)
		d.List.AnswerWith(nil)
		d.AwaitHealthy(15 * time.Second)
		requireHeld()
	})
}

func TestPausedVoterReadsItsListBeforeItServes(t *testing.T) {
	for _, isReplaced := range []bool{false, true} {
		t.Run(fmt.Sprint("replaced=", isReplaced), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(0))
				old, clock := addWithClock(d, 0)
				d.AwaitHealthy(time.Minute)
				id, listed := old.Status().ClusterID, old
				clock.Suspend()
				old.Host.Freeze(true)
				if isReplaced {
					listed = d.Schedule()
					listOnly(d, listed)
					listed.Start().Hold("name")
				}
				time.Sleep(15 * time.Second)

				d.List.AnswerWith(func(*testcluster.Node) ([]string, error) {
					time.Sleep(3 * time.Second)
					return testcluster.Addresses(listed), nil
				})
				old.Host.Freeze(false)
				clock.Thaw()
				ctx := testenv.Within(t, 15*time.Second)
				_, err := old.Acquire(ctx, "name")
				for err != nil && ctx.Err() == nil {
					_, err = old.Acquire(ctx, "name")
				}
				require.Equal(t, isReplaced, err != nil, err)
				require.Equal(t, isReplaced, old.Status().ClusterID != id || !old.Status().Ready)
				d.List.AnswerWith(nil)
				time.Sleep(3 * time.Second) // Close does not wait for Discover
			})
		})
	}
}

// Each new instance gets the address of one that the other deployment has stopped, and that stays listed there.
func TestDeploymentsThatSwapAddressesStayApart(t *testing.T) {
	testenv.SkipSlow(t)
	for _, c := range []struct{ size, swapped int }{{2, 1}, {3, 1}, {3, 2}} {
		t.Run(fmt.Sprint(c.swapped, " of ", c.size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := simnet.New(simnet.Config{})
				both := []*testcluster.Cluster{testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(c.size)).Up(), testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(c.size)).Up()}
				var stopped [2][]*testcluster.Node
				var held [2]func()
				for i, d := range both {
					stopped[i], held[i] = d.Running()[:c.swapped], holdBoth(d.Running()[c.swapped])
					d.List.AnswerWith(func(*testcluster.Node) ([]string, error) {
						return append(d.List.At(time.Now()), testcluster.Addresses(stopped[i]...)...), nil
					})
					d.Terminate(stopped[i]...)
				}
				for i, d := range slices.Backward(both) {
					for _, former := range stopped[1-i] {
						former.Host.Boot()
						d.ScheduleOn(former.Host).Start()
					}
					time.Sleep(5 * time.Second)
				}
				awaitWarning(both[0].Voters()[0], "another cluster is running at")
				for i, d := range both {
					d.AwaitHealthy(time.Minute)
					held[i]()
				}
				require.NotEqual(t, both[0].Running()[0].Status().ClusterID, both[1].Running()[0].Status().ClusterID)
			})
		})
	}
}

func TestClusterOfOneWarns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, log := testcluster.New(t, testcluster.Discover(0)), new(testenv.Lines)
		d.Configure = func(o *quorumlock.Options) {
			o.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		}
		awaitWarning(d.Grow(1).Running()[0], "cluster of one")
		time.Sleep(5 * time.Second)
		require.NotContains(t, d.Grow(1).Running()[0].Warnings(), "cluster of one")
		require.Equal(t, 1, log.Count("cluster of one"))
	})
}

func TestInstanceWithJoinNeverFounds(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		d.Configure = func(o *quorumlock.Options) { o.Join = true }
		requireWaits(d.Add(3)[0], "start one instance without Join")
		d.Configure = nil
		found := func() {
			founder := d.Add(1)[0] // it has the highest address
			d.AwaitHealthy(foundingTime + 5*time.Second)
			d.Terminate(founder)
		}
		found()

		cut := d.Voters()[2]
		majority := d.Except(cut)
		hold := majority[0].Hold("name")
		d.Partition(cut)
		splitList(d, []*testcluster.Node{cut}, testcluster.Addresses(majority...), nil)
		time.Sleep(10 * time.Second)
		requireWaits(cut, "Join is set")
		require.NoError(t, hold.Err())

		d.Kill(majority...)
		d.List.AnswerWith(nil)
		found()
		require.Greater(t, cut.Hold("name").Token(), hold.Token())
	})
}

// The platform gives up on a machine that is only cut off.
func TestIsolatedOnlyVoterStops(t *testing.T) {
	testenv.SkipSlow(t)
	for _, listErr := range []error{nil, errors.New("no name server")} {
		t.Run(fmt.Sprint(listErr), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(2)).Up()
				cut := d.Voters()[0]
				all, rest, hold := testcluster.Addresses(d.Running()...), d.Except(cut), cut.Hold("name")
				heal := d.Partition(cut)
				d.List.AnswerWith(func(*testcluster.Node) ([]string, error) { return all, listErr })
				time.Sleep(26 * time.Second)
				require.NoError(t, hold.Validate(testenv.Within(t, time.Second)), "the other may be the one that has died")

				splitList(d, rest, testcluster.Addresses(rest...), listErr)
				next := rest[0].Hold("name")
				require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)
				require.Contains(t, cut.Status().Health.Summary, "has the only vote")
				heal()
				d.List.AnswerWith(nil)
				d.AwaitHealthy(15 * time.Second)
				requireExcludedBy(cut, next)
			})
		})
	}
}
