package nettest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	singleton "github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func (in *instance) claim(job string, planned time.Time) bool {
	in.d.t.Helper()
	won, err := in.ClaimTime(within(in.d.t, time.Hour), job, planned)
	require.NoError(in.d.t, err)
	return won
}

// awaitNewCluster waits until the deployment is healthy in another cluster than the one with the given ID.
func (d *deployment) awaitNewCluster(old string, limit time.Duration) {
	d.t.Helper()
	await(d.t, limit, func() error {
		if d.instances[0].Status().ClusterID == old {
			return fmt.Errorf("still the old cluster: %v", d.instances[0].Status().Health)
		}
		return d.checkHealthy()
	})
}

// The voters are as young as they can be, which is the slowest case.
func TestLostMajorityIsFoundedAnew(t *testing.T) {
	for name, lose := range map[string]func(d *deployment){
		"three are deleted": func(d *deployment) { d.kill(d.voters()[:3]...) },
		"three are replaced": func(d *deployment) {
			d.kill(d.voters()[:3]...)
			d.add(3)
		},
		"all are replaced": func(d *deployment) {
			d.kill(d.voters()...)
			d.add(5)
		},
		"three reboot": func(d *deployment) {
			lost := d.voters()[:3]
			d.crash(lost...)
			for _, in := range lost {
				in.reboot().start()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDeployment(t, newNetwork()).up(7)
				survivor, waiter := d.except(d.voters()...)[0], d.except(d.voters()...)[1]
				old, planned, before := survivor.Status().ClusterID, time.Now(), []*quorumlock.Hold{survivor.hold("name"), survivor.hold("fast/name")}
				require.True(t, survivor.claim("job", planned))

				lose(d)
				d.awaitNewCluster(old, 30*time.Second)
				for _, hold := range before {
					require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)
					require.Greater(t, waiter.hold(hold.Name()).Token(), hold.Token())
				}
				require.False(t, waiter.claim("job", planned))
				require.False(t, waiter.claim("another job", planned))
				require.True(t, waiter.claim("job", time.Now()))
			})
		})
	}
}

// A run that was claimed ahead of its time would be planned after the next cluster's start, and be claimed there again.
func TestRunIsNotClaimedAheadOfItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(1)
		planned := time.Now().Add(time.Minute)
		_, err := d.instances[0].ClaimTime(within(t, time.Second), "job", planned)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.True(t, d.instances[0].claim("job", planned))

		d.kill(d.instances...)
		require.False(t, d.add(1)[0].claim("job", planned))
	})
}

func TestLongSessionEndsBeforeTheNextClusterGrants(t *testing.T) {
	for _, name := range []string{"name", quorumlock.FastPrefix + "name"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDeployment(t, newNetwork()).up(7)
				holder, other := d.except(d.voters()...)[0], d.except(d.voters()...)[1]
				session, err := holder.OpenSession(within(t, time.Minute), quorumlock.TTL(time.Hour))
				require.NoError(t, err)
				hold, err := session.Acquire(within(t, time.Minute), name)
				require.NoError(t, err)

				d.kill(d.voters()...)
				await(t, time.Minute, func() error {
					if hold.Err() == nil {
						return errors.New("still held")
					}
					return nil
				})
				lostAt := time.Now()
				require.ErrorIs(t, hold.Release(within(t, time.Minute)), quorumlock.ErrLost)
				other.hold(name)
				require.GreaterOrEqual(t, time.Since(lostAt), 9*time.Second)
			})
		})
	}
}

func TestSurvivorsCarryStateOver(t *testing.T) {
	for name, lose := range map[string]func(d *deployment, holder *instance){
		"a replica survives": func(d *deployment, holder *instance) { d.kill(holder, d.except(holder)[0]) },
		"a directory comes back": func(d *deployment, holder *instance) {
			dir := holder.dir
			d.kill(d.instances...)
			d.add(1)
			back := d.schedule()
			back.dir = dir
			back.start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, ctx := newDeployment(t, newNetwork()).up(3), within(t, time.Hour)
				holder := d.instances[0]
				old := holder.Status().ClusterID
				holder.hold("delayed", quorumlock.LockDelay(time.Minute))
				session, err := holder.OpenSession(ctx, quorumlock.TTL(2*time.Minute))
				require.NoError(t, err)
				_, err = session.Acquire(ctx, "long")
				require.NoError(t, err)
				won, err := holder.ClaimTick(ctx, "job", 7)
				require.True(t, won, err)
				time.Sleep(time.Second)

				lose(d, holder)
				lostAt := time.Now()
				d.awaitNewCluster(old, 30*time.Second)
				in := d.instances[0]
				won, err = in.ClaimTick(ctx, "job", 7)
				require.NoError(t, err)
				require.False(t, won)
				for _, lock := range []struct {
					name  string
					delay time.Duration
				}{{"delayed", time.Minute}, {"long", 2 * time.Minute}} {
					_, err = in.Acquire(ctx, lock.name)
					require.NoError(t, err)
					require.Greater(t, time.Since(lostAt), lock.delay)
				}
			})
		})
	}
}

func TestDirectoryThatComesBackDoesNotServe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(1)
		former := d.instances[0]
		d.kill(former)
		hold := d.up(3).instances[0].hold("name")

		back := d.schedule()
		back.dir = former.dir
		heal := d.partition(back)
		back.start().requireWaits("every listed address must answer")
		heal()
		d.awaitHealthy(15 * time.Second)
		_, err := back.TryAcquire(within(t, time.Minute), "name")
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		require.NoError(t, hold.Err())
	})
}

func TestBadListFoundsNothing(t *testing.T) {
	type answer = func(d *deployment, in *instance, call int) ([]string, error)
	for text, bad := range map[string]answer{
		"is empty":                   func(*deployment, *instance, int) ([]string, error) { return nil, nil },
		"fails: server is down":      func(*deployment, *instance, int) ([]string, error) { return nil, errors.New("server is down") },
		`"app-1": must be host:port`: func(*deployment, *instance, int) ([]string, error) { return []string{"app-1"}, nil },
		"publishNotReadyAddresses":   func(*deployment, *instance, int) ([]string, error) { return []string{"198.18.9.9:7000"}, nil },
		"must answer or leave the list": func(d *deployment, _ *instance, _ int) ([]string, error) {
			return append(d.listAt(time.Now()), "198.18.9.9:7000"), nil
		},
		"not a sample": func(d *deployment, in *instance, call int) ([]string, error) {
			all := d.listAt(time.Now())
			return []string{in.address, all[call%len(all)]}, nil
		},
	} {
		t.Run(text, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDeployment(t, newNetwork())
				var calls sync.Map
				d.answerWith(func(in *instance) ([]string, error) {
					count, _ := calls.LoadOrStore(in, new(atomic.Int64))
					return bad(d, in, int(count.(*atomic.Int64).Add(1)))
				})
				for _, in := range d.add(3) {
					in.requireWaits(text)
				}
				d.answerWith(nil)
				d.awaitHealthy(foundingTime + 5*time.Second)
			})
		})
	}
}

// In each case the running cluster keeps its quorum, and the instance that is cut off must not found another.
func TestStaleListGivesNoSecondCluster(t *testing.T) {
	t.Run("a minority is cut off", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			d := newDeployment(t, newNetwork()).up(5)
			cut := d.instances[:2]
			d.partition(cut...)
			cut[0].requireWaits("every listed address must answer")
		})
	})
	t.Run("the answer goes back in time", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			d := newDeployment(t, newNetwork()).up(1)
			first, scaledAt := d.instances[0], time.Now()
			d.up(4).partition(first)
			d.answerWith(func(in *instance) ([]string, error) {
				if in == first && time.Since(scaledAt) < 29*time.Second {
					return []string{first.address}, nil
				}
				return d.listAt(time.Now()), nil
			})
			first.requireWaits("every listed address must answer")
		})
	})
	t.Run("the running voters are dropped from the list", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			d := newDeployment(t, newNetwork()).up(6)
			client := d.except(d.voters()...)[0]
			requireHeld, id := client.holdBoth(), client.Status().ClusterID
			d.answerWith(func(in *instance) ([]string, error) { return []string{in.address}, nil })
			time.Sleep(2 * time.Minute)
			requireHeld()
			require.Equal(t, id, client.Status().ClusterID)
			require.NoError(t, d.checkHealthy())
		})
	})
	t.Run("a restarted instance gets an answer that names only itself", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			d := newDeployment(t, newNetwork()).up(5)
			restarted := d.instances[0]
			d.answerWith(func(in *instance) ([]string, error) {
				if in == restarted {
					return []string{in.address}, nil
				}
				return d.listAt(time.Now()), nil
			})
			d.crash(restarted)
			restarted.reboot().start().requireWaits("lacks the instance at")
		})
	})
}

func TestAddressOfAnotherDeploymentMergesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork()
		older := newDeployment(t, net).up(3)
		newer := newDeployment(t, net).up(3)
		held := []func(){older.instances[0].holdBoth(), newer.instances[0].holdBoth()}
		older.answerWith(func(*instance) ([]string, error) {
			return append(older.listAt(time.Now()), newer.instances[0].address), nil
		})
		time.Sleep(time.Minute)
		for i, d := range []*deployment{older, newer} {
			require.NoError(t, d.checkHealthy())
			held[i]()
		}
		require.NotEqual(t, older.instances[0].Status().ClusterID, newer.instances[0].Status().ClusterID)
	})
}

// This is what happens without the assumption: the list drops running voters that the others cannot reach.
func TestSecondClusterHasHigherTokensAndPrevails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(3)
		cut, running := d.instances[0], d.instances[1]
		heal := d.partition(cut)
		d.answerWith(func(in *instance) ([]string, error) {
			if in == cut {
				return []string{cut.address}, nil
			}
			return d.listAt(time.Now()), nil
		})
		time.Sleep(time.Minute)
		older, newer := running.hold("name"), cut.hold("name")
		require.Greater(t, newer.Token(), older.Token())

		heal()
		d.answerWith(nil)
		d.awaitHealthy(30 * time.Second)
		require.ErrorIs(t, older.Err(), quorumlock.ErrLost)
		require.NoError(t, newer.Validate(within(t, time.Second)))
	})
}

func TestLongOutageEndsWithOneFounding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, log := newDeployment(t, newNetwork()).up(5), new(testenv.Lines)
		old, lost := d.instances[0].Status().ClusterID, d.instances[:3]
		spare := d.up(1).instances[5]
		await(t, 5*time.Second, func() error { // its health is the leader's last summary, which may precede the last promotion
			if h := spare.Status().Health; h.Voters != 5 {
				return fmt.Errorf("%s: %v", spare.address, h)
			}
			return nil
		})
		d.crash(lost...)
		time.Sleep(5 * time.Second)
		for _, in := range d.instances[1:] { // a voter, and an instance that hosts no replica
			in.requireWaits("every listed address must answer")
			require.Equal(t, 2, in.Status().Health.Reachable)
			require.ErrorContains(t, in.Admin().CheckQuorum(within(t, time.Second))[0], "every listed address must answer")
		}

		d.configure = func(o *quorumlock.Options) { o.Logger = slog.New(slog.NewTextHandler(log, nil)) }
		lost[0].reboot().start() // it has the lowest address, and so founds
		d.delete(lost[1:]...)
		d.awaitNewCluster(old, foundingTime)
		require.Equal(t, 1, log.Count("founding a cluster"))
	})
}

func TestElectionGoesOnInTheNextCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(7)
		ctx, cancel := context.WithCancel(t.Context())
		var candidates sync.WaitGroup
		defer candidates.Wait()
		defer cancel()
		var leaders atomic.Int32
		terms := make(chan fencing.Token, 8)
		for _, in := range d.except(d.voters()...) {
			candidates.Go(func() {
				assert.ErrorIs(t, singleton.Run(ctx, in.Node, "singleton", func(ctx context.Context, term *singleton.Term) error {
					assert.EqualValues(t, 1, leaders.Add(1))
					defer leaders.Add(-1)
					terms <- term.Token()
					<-ctx.Done()
					return ctx.Err()
				}), context.Canceled)
			})
		}
		first := <-terms
		d.kill(d.voters()...)
		time.Sleep(30 * time.Second)
		require.Len(t, terms, 1)
		require.Greater(t, <-terms, first)
		require.EqualValues(t, 1, leaders.Load())
	})
}

func TestLingerEndsAtAFounding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, ctx := newDeployment(t, newNetwork()), within(t, time.Hour)
		d.configure = func(o *quorumlock.Options) { o.SessionTTL = 2 * time.Minute }
		d.add(7)
		d.awaitHealthy(5 * time.Minute)
		a, b := d.except(d.voters()...)[0], d.except(d.voters()...)[1]
		old := a.Status().ClusterID
		for _, name := range []string{"name", "fast/name"} {
			require.NoError(t, a.hold(name, quorumlock.Linger(time.Minute)).Release(ctx))
		}
		d.kill(d.voters()...)
		d.awaitNewCluster(old, 5*time.Minute)
		for _, name := range []string{"name", "fast/name"} {
			b.hold(name)
			_, err := a.TryAcquire(ctx, name, quorumlock.Linger(time.Minute))
			require.ErrorIs(t, err, quorumlock.ErrHeld)
		}
	})
}

func TestShutdownDuringAFounding(t *testing.T) {
	for _, after := range []time.Duration{0, time.Second, 2300 * time.Millisecond, 3 * time.Second, 8 * time.Second, 12600 * time.Millisecond, 13 * time.Second} {
		t.Run(after.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDeployment(t, newNetwork())
				d.add(3)
				time.Sleep(after)
				require.Less(t, d.stop(d.instances[0]), 5*time.Second)
				d.awaitHealthy(time.Minute)
			})
		})
	}
}
