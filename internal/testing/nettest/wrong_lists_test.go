package nettest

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
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func addressesOf(instances ...*instance) (addresses []string) {
	for _, in := range instances {
		addresses = append(addresses, in.address)
	}
	return addresses
}

// listOnly makes every answer name these instances.
func (d *deployment) listOnly(instances ...*instance) {
	d.answerWith(func(*instance) ([]string, error) { return addressesOf(instances...), nil })
}

// splitList gives the instances of side a list of themselves, and the others the given answer.
func (d *deployment) splitList(side []*instance, others []string, err error) {
	d.answerWith(func(in *instance) ([]string, error) {
		if slices.Contains(side, in) {
			return addressesOf(side...), nil
		}
		return others, err
	})
}

func (in *instance) warnings() string { return strings.Join(in.Status().Warnings, "\n") }

func (in *instance) awaitWarning(text string) {
	in.d.t.Helper()
	await(in.d.t, 10*time.Second, func() error {
		if got := in.warnings(); !strings.Contains(got, text) {
			return fmt.Errorf("%s has the warnings %q", in.address, got)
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
				d := newDeployment(t, newNetwork()).up(1)
				old := d.instances[0]
				requireHeld := old.holdBoth()
				d.listOnly(old)
				added := d.add(2)
				time.Sleep(c.age + time.Second)

				d.splitList(added, addressesOf(old), c.err)
				defer time.AfterFunc(c.cachedFor, func() { d.listOnly(added...) }).Stop()
				added[0].requireWaits("lacks the instance at " + old.address)
				requireHeld()
				d.stop(old)
				d.awaitHealthy(foundingTime + 5*time.Second)
			})
		})
	}
}

func TestFoundingEndsIfAnyInstanceReachesTheOldCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(1)
		old := d.instances[0]
		d.listOnly(old)
		added := d.add(2)
		time.Sleep(30 * time.Second)
		d.net.Partition(old.host, added[0].host) // the founder
		heal := d.net.Partition(old.host, added[1].host)
		d.splitList(added, addressesOf(old), nil)
		await(t, time.Minute, func() error {
			if h := added[1].Status().Health; !strings.Contains(h.Summary, "grants no locks") {
				return errors.New(h.Summary)
			}
			return nil
		})
		heal()
		added[0].requireWaits("lacks the instance at " + old.address)
	})
}

func TestReusedAddressOnlyDelaysAFounding(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork()
		other, d := newDeployment(t, net).up(1), newDeployment(t, net)
		d.listOnly(other.instances[0])
		d.add(1)
		time.Sleep(time.Second)
		d.answerWith(nil)
		d.awaitHealthy(time.Minute)
		require.NoError(t, other.checkHealthy())
	})
}

func TestUnlistedClusterStopsForItsSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(3)
		var holds []*quorumlock.Hold
		for _, in := range d.instances {
			holds = append(holds, in.hold(in.name))
		}
		time.Sleep(20 * time.Second) // no cached answer is then older than the voters
		successor := d.schedule()
		heal := d.partition(successor)
		d.listOnly(successor)
		requireHeld := successor.start().holdBoth()

		heal()
		time.Sleep(4 * time.Second)
		for _, hold := range holds {
			require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)
		}
		d.instances[0].requireWaits("lacks " + d.instances[0].address)
		d.answerWith(nil)
		d.awaitHealthy(15 * time.Second)
		requireHeld()
	})
}

func TestReplacedClusterStopsWhateverItsListSays(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(3)
		cut, hold := d.voters()[2], d.voters()[1].hold("name")
		heal := d.partition(cut)
		d.splitList([]*instance{cut}, nil, errors.New("no name server"))
		time.Sleep(45 * time.Second)
		requireHeld := cut.holdBoth()
		require.NoError(t, hold.Err())

		heal()
		requireLostWithin(t, 5*time.Second, hold)
		d.answerWith(nil)
		d.awaitHealthy(15 * time.Second)
		requireHeld()
	})
}

func TestPausedVoterReadsItsListBeforeItServes(t *testing.T) {
	for _, isReplaced := range []bool{false, true} {
		t.Run(fmt.Sprint("replaced=", isReplaced), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDeployment(t, newNetwork())
				old, clock := d.addWithClock(0)
				d.awaitHealthy(time.Minute)
				id, listed := old.Status().ClusterID, old
				clock.Suspend()
				old.host.Freeze(true)
				if isReplaced {
					listed = d.schedule()
					d.listOnly(listed)
					listed.start().hold("name")
				}
				time.Sleep(15 * time.Second)

				d.answerWith(func(*instance) ([]string, error) {
					time.Sleep(3 * time.Second)
					return addressesOf(listed), nil
				})
				old.host.Freeze(false)
				clock.Thaw()
				ctx := within(t, 15*time.Second)
				_, err := old.Acquire(ctx, "name")
				for err != nil && ctx.Err() == nil {
					_, err = old.Acquire(ctx, "name")
				}
				require.Equal(t, isReplaced, err != nil, err)
				require.Equal(t, isReplaced, old.Status().ClusterID != id || !old.Status().Ready)
				d.answerWith(nil)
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
				net := newNetwork()
				both := []*deployment{newDeployment(t, net).up(c.size), newDeployment(t, net).up(c.size)}
				var stopped [2][]*instance
				var held [2]func()
				for i, d := range both {
					stopped[i], held[i] = d.instances[:c.swapped], d.instances[c.swapped].holdBoth()
					d.answerWith(func(*instance) ([]string, error) {
						return append(d.listAt(time.Now()), addressesOf(stopped[i]...)...), nil
					})
					d.stop(stopped[i]...)
				}
				for i, d := range slices.Backward(both) {
					for _, former := range stopped[1-i] {
						former.host.Boot()
						d.scheduleOn(former.host).start()
					}
					time.Sleep(5 * time.Second)
				}
				both[0].voters()[0].awaitWarning("another cluster is running at")
				for i, d := range both {
					d.awaitHealthy(time.Minute)
					held[i]()
				}
				require.NotEqual(t, both[0].instances[0].Status().ClusterID, both[1].instances[0].Status().ClusterID)
			})
		})
	}
}

func TestClusterOfOneWarns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, log := newDeployment(t, newNetwork()), new(testenv.Lines)
		d.configure = func(o *quorumlock.Options) {
			o.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		}
		d.up(1).instances[0].awaitWarning("cluster of one")
		time.Sleep(5 * time.Second)
		require.NotContains(t, d.up(1).instances[0].warnings(), "cluster of one")
		require.Equal(t, 1, log.Count("cluster of one"))
	})
}

func TestInstanceWithJoinNeverFounds(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork())
		d.configure = func(o *quorumlock.Options) { o.Join = true }
		d.add(3)[0].requireWaits("start one instance without Join")
		d.configure = nil
		found := func() {
			founder := d.add(1)[0] // it has the highest address
			d.awaitHealthy(foundingTime + 5*time.Second)
			d.stop(founder)
		}
		found()

		cut := d.voters()[2]
		majority := d.except(cut)
		hold := majority[0].hold("name")
		d.partition(cut)
		d.splitList([]*instance{cut}, addressesOf(majority...), nil)
		time.Sleep(10 * time.Second)
		cut.requireWaits("Join is set")
		require.NoError(t, hold.Err())

		d.kill(majority...)
		d.answerWith(nil)
		found()
		require.Greater(t, cut.hold("name").Token(), hold.Token())
	})
}

// The platform gives up on a machine that is only cut off.
func TestIsolatedOnlyVoterStops(t *testing.T) {
	testenv.SkipSlow(t)
	for _, listErr := range []error{nil, errors.New("no name server")} {
		t.Run(fmt.Sprint(listErr), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDeployment(t, newNetwork()).up(2)
				cut := d.voters()[0]
				all, rest, hold := addressesOf(d.instances...), d.except(cut), cut.hold("name")
				heal := d.partition(cut)
				d.answerWith(func(*instance) ([]string, error) { return all, listErr })
				time.Sleep(26 * time.Second)
				require.NoError(t, hold.Validate(within(t, time.Second)), "the other may be the one that has died")

				d.splitList(rest, addressesOf(rest...), listErr)
				next := rest[0].hold("name")
				require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)
				require.Contains(t, cut.Status().Health.Summary, "has the only vote")
				heal()
				d.answerWith(nil)
				d.awaitHealthy(15 * time.Second)
				cut.requireExcludedBy(next)
			})
		})
	}
}
