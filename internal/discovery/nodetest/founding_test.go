package discovery_test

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
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func claimRun(in *testcluster.Node, job string, planned time.Time) bool {
	in.Cluster.T.Helper()
	won, err := in.ClaimTime(testenv.Within(in.Cluster.T, time.Hour), job, planned)
	require.NoError(in.Cluster.T, err)
	return won
}

// awaitNewCluster waits until the deployment is healthy in another cluster than the one with the given ID.
func awaitNewCluster(d *testcluster.Cluster, old string, limit time.Duration) {
	d.T.Helper()
	testenv.Await(d.T, limit, func() error {
		if d.Running()[0].Status().ClusterID == old {
			return fmt.Errorf("still the old cluster: %v", d.Running()[0].Status().Health)
		}
		return d.CheckHealthy()
	})
}

// The voters are as young as they can be, which is the slowest case.
func TestLostMajorityIsFoundedAnew(t *testing.T) {
	testenv.SkipSlow(t)
	for name, lose := range map[string]func(d *testcluster.Cluster){
		"three are deleted": func(d *testcluster.Cluster) { d.Kill(d.Voters()[:3]...) },
		"three are replaced": func(d *testcluster.Cluster) {
			d.Kill(d.Voters()[:3]...)
			d.Add(3)
		},
		"all are replaced": func(d *testcluster.Cluster) {
			d.Kill(d.Voters()...)
			d.Add(5)
		},
		"three reboot": func(d *testcluster.Cluster) {
			lost := d.Voters()[:3]
			d.Crash(lost...)
			for _, in := range lost {
				reboot(in).Start()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(7)).Up()
				survivor, waiter := d.Except(d.Voters()...)[0], d.Except(d.Voters()...)[1]
				old, planned, before := survivor.Status().ClusterID, time.Now(), []*quorumlock.Hold{survivor.Hold("name"), survivor.Hold("fast/name")}
				require.True(t, claimRun(survivor, "job", planned))

				lose(d)
				limit := 30 * time.Second
				if name != "three reboot" { // which stay listed
					limit += stopTime
				}
				awaitNewCluster(d, old, limit)
				for _, hold := range before {
					require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)
					require.Greater(t, waiter.Hold(hold.Name()).Token(), hold.Token())
				}
				require.False(t, claimRun(waiter, "job", planned))
				require.False(t, claimRun(waiter, "another job", planned))
				require.True(t, claimRun(waiter, "job", time.Now()))
			})
		})
	}
}

// A run that was claimed ahead of its time would be planned after the next cluster's start, and be claimed there again.
func TestRunIsNotClaimedAheadOfItsTime(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1)).Up()
		planned := time.Now().Add(time.Minute)
		_, err := d.Running()[0].ClaimTime(testenv.Within(t, time.Second), "job", planned)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.True(t, claimRun(d.Running()[0], "job", planned))

		d.Kill(d.Running()...)
		require.False(t, claimRun(d.Add(1)[0], "job", planned))
	})
}

func TestLongSessionEndsBeforeTheNextClusterGrants(t *testing.T) {
	testenv.SkipSlow(t)
	for _, name := range []string{"name", quorumlock.FastPrefix + "name"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(7)).Up()
				holder, other := d.Except(d.Voters()...)[0], d.Except(d.Voters()...)[1]
				session, err := holder.OpenSession(testenv.Within(t, time.Minute), quorumlock.TTL(time.Hour))
				require.NoError(t, err)
				hold, err := session.Acquire(testenv.Within(t, time.Minute), name)
				require.NoError(t, err)

				d.Kill(d.Voters()...)
				testenv.Await(t, stopTime+time.Minute, func() error {
					if hold.Err() == nil {
						return errors.New("still held")
					}
					return nil
				})
				lostAt := time.Now()
				require.ErrorIs(t, hold.Release(testenv.Within(t, time.Minute)), quorumlock.ErrLost)
				other.Hold(name)
				require.GreaterOrEqual(t, time.Since(lostAt), 9*time.Second)
			})
		})
	}
}

func TestSurvivorsCarryStateOver(t *testing.T) {
	for name, lose := range map[string]func(d *testcluster.Cluster, holder *testcluster.Node){
		"a replica survives": func(d *testcluster.Cluster, holder *testcluster.Node) { d.Kill(holder, d.Except(holder)[0]) },
		"a directory comes back": func(d *testcluster.Cluster, holder *testcluster.Node) {
			dir := holder.Options.Dir
			d.Kill(d.Running()...)
			d.Add(1)
			back := d.Schedule()
			back.Options.Dir = dir
			back.Start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, ctx := testcluster.New(t, testcluster.Discover(3)).Up(), testenv.Within(t, time.Hour)
				holder := d.Running()[0]
				old := holder.Status().ClusterID
				holder.Hold("delayed", quorumlock.LockDelay(2*time.Minute))
				session, err := holder.OpenSession(ctx, quorumlock.TTL(3*time.Minute))
				require.NoError(t, err)
				_, err = session.Acquire(ctx, "long")
				require.NoError(t, err)
				won, err := holder.ClaimTick(ctx, "job", 7)
				require.True(t, won, err)
				time.Sleep(time.Second)

				lose(d, holder)
				lostAt := time.Now()
				awaitNewCluster(d, old, stopTime+30*time.Second)
				in := d.Running()[0]
				won, err = in.ClaimTick(ctx, "job", 7)
				require.NoError(t, err)
				require.False(t, won)
				for _, lock := range []struct {
					name  string
					delay time.Duration
				}{{"delayed", 2 * time.Minute}, {"long", 3 * time.Minute}} {
					_, err = in.Acquire(ctx, lock.name)
					require.NoError(t, err)
					require.Greater(t, time.Since(lostAt), lock.delay)
				}
			})
		})
	}
}

func TestDirectoryThatComesBackDoesNotServe(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1)).Up()
		former := d.Running()[0]
		d.Kill(former)
		hold := d.Grow(3).Running()[0].Hold("name")

		back := d.Schedule()
		back.Options.Dir = former.Options.Dir
		heal := d.Partition(back)
		requireWaits(back.Start(), "every address in the discovery list must respond")
		heal()
		d.AwaitHealthy(15 * time.Second)
		_, err := back.TryAcquire(testenv.Within(t, time.Minute), "name")
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		require.NoError(t, hold.Err())
	})
}

func TestBadListFoundsNothing(t *testing.T) {
	testenv.SkipSlow(t)
	type answer = func(d *testcluster.Cluster, in *testcluster.Node, call int) ([]string, error)
	for text, bad := range map[string]answer{
		"is empty": func(*testcluster.Cluster, *testcluster.Node, int) ([]string, error) { return nil, nil },
		"discovery has failed: server is down": func(*testcluster.Cluster, *testcluster.Node, int) ([]string, error) {
			return nil, errors.New("server is down")
		},
		`"app-1": must be host:port`: func(*testcluster.Cluster, *testcluster.Node, int) ([]string, error) { return []string{"app-1"}, nil },
		"publishNotReadyAddresses": func(*testcluster.Cluster, *testcluster.Node, int) ([]string, error) {
			return []string{"198.18.9.9:7000"}, nil
		},
		"must respond": func(d *testcluster.Cluster, _ *testcluster.Node, _ int) ([]string, error) {
			return append(d.List.At(time.Now()), "198.18.9.9:7000"), nil
		},
		"not a sample": func(d *testcluster.Cluster, in *testcluster.Node, call int) ([]string, error) {
			all := d.List.At(time.Now())
			return []string{in.Address, all[call%len(all)]}, nil
		},
	} {
		t.Run(text, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(0))
				var calls sync.Map
				d.List.AnswerWith(func(in *testcluster.Node) ([]string, error) {
					count, _ := calls.LoadOrStore(in, new(atomic.Int64))
					return bad(d, in, int(count.(*atomic.Int64).Add(1)))
				})
				for _, in := range d.Add(3) {
					requireWaits(in, text)
				}
				d.List.AnswerWith(nil)
				d.AwaitHealthy(foundingTime + 5*time.Second)
			})
		})
	}
}

// In each case the running cluster keeps its quorum, and the instance that is cut off must not found another.
func TestStaleListGivesNoSecondCluster(t *testing.T) {
	testenv.SkipSlow(t)
	t.Run("a minority is cut off", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			d := testcluster.New(t, testcluster.Discover(5)).Up()
			cut := d.Running()[:2]
			d.Partition(cut...)
			requireWaits(cut[0], "every address in the discovery list must respond")
		})
	})
	t.Run("the answer goes back in time", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			d := testcluster.New(t, testcluster.Discover(1)).Up()
			first, scaledAt := d.Running()[0], time.Now()
			d.Grow(4).Partition(first)
			d.List.AnswerWith(func(in *testcluster.Node) ([]string, error) {
				if in == first && time.Since(scaledAt) < 29*time.Second {
					return []string{first.Address}, nil
				}
				return d.List.At(time.Now()), nil
			})
			requireWaits(first, "every address in the discovery list must respond")
		})
	})
	t.Run("the running voters are dropped from the list", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			d := testcluster.New(t, testcluster.Discover(6)).Up()
			client := d.Except(d.Voters()...)[0]
			requireHeld, id := holdBoth(client), client.Status().ClusterID
			d.List.AnswerWith(func(in *testcluster.Node) ([]string, error) { return []string{in.Address}, nil })
			time.Sleep(2 * time.Minute)
			requireHeld()
			require.Equal(t, id, client.Status().ClusterID)
			require.NoError(t, d.CheckHealthy())
		})
	})
	t.Run("a restarted instance gets an answer that names only itself", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			d := testcluster.New(t, testcluster.Discover(5)).Up()
			restarted := d.Running()[0]
			d.List.AnswerWith(func(in *testcluster.Node) ([]string, error) {
				if in == restarted {
					return []string{in.Address}, nil
				}
				return d.List.At(time.Now()), nil
			})
			d.Crash(restarted)
			requireWaits(reboot(restarted).Start(), "is running, but is missing")
		})
	})
}

func TestAddressOfAnotherDeploymentMergesNothing(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net := simnet.New(simnet.Config{})
		older := testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(3)).Up()
		newer := testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(3)).Up()
		held := []func(){holdBoth(older.Running()[0]), holdBoth(newer.Running()[0])}
		older.List.AnswerWith(func(*testcluster.Node) ([]string, error) {
			return append(older.List.At(time.Now()), newer.Running()[0].Address), nil
		})
		time.Sleep(time.Minute)
		for i, d := range []*testcluster.Cluster{older, newer} {
			require.NoError(t, d.CheckHealthy())
			held[i]()
		}
		require.NotEqual(t, older.Running()[0].Status().ClusterID, newer.Running()[0].Status().ClusterID)
	})
}

// This is what happens without the assumption: the list drops running voters that the others cannot reach, and
// the answers of those voters hide that for good.
func TestSecondClusterHasHigherTokensAndPrevails(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3)).Up()
		cut, running := d.Running()[0], d.Running()[1]
		heal := d.Partition(cut)
		d.List.AnswerWith(func(in *testcluster.Node) ([]string, error) {
			if in == cut {
				return []string{cut.Address}, nil
			}
			return d.List.At(time.Now()), nil
		})
		time.Sleep(stopTime + time.Minute)
		older, newer := running.Hold("name"), cut.Hold("name")
		require.Greater(t, newer.Token(), older.Token())

		heal()
		d.List.AnswerWith(nil)
		d.AwaitHealthy(30 * time.Second)
		require.ErrorIs(t, older.Err(), quorumlock.ErrLost)
		require.NoError(t, newer.Validate(testenv.Within(t, time.Second)))
	})
}

func TestLongOutageEndsWithOneFounding(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		log := new(testenv.Lines)
		d := testcluster.New(t, testcluster.Discover(5), func(o *quorumlock.Options) { o.Logger = slog.New(slog.NewTextHandler(log, nil)) }).Up()
		foundings := log.Count("bootstrapping a new cluster")
		old, lost := d.Running()[0].Status().ClusterID, d.Running()[:3]
		spare := d.Grow(1).Running()[5]
		testenv.Await(t, 5*time.Second, func() error { // its health is the leader's last summary, which may precede the last promotion
			if h := spare.Status().Health; h.Voters != 5 {
				return fmt.Errorf("%s: %v", spare.Address, h)
			}
			return nil
		})
		d.Crash(lost...)
		time.Sleep(5 * time.Second)
		for _, in := range d.Running()[1:] { // a voter, and an instance that hosts no replica
			requireWaits(in, "every address in the discovery list must respond")
			require.Equal(t, 2, in.Status().Health.Reachable)
			require.ErrorContains(t, in.Admin().CheckQuorum(testenv.Within(t, time.Second))[0], "every address in the discovery list must respond")
		}

		reboot(lost[0]).Start()
		d.Delete(lost[1:]...)
		awaitNewCluster(d, old, stopTime+foundingTime)
		require.Equal(t, foundings+1, log.Count("bootstrapping a new cluster"))
	})
}

func TestElectionGoesOnInTheNextCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(7)).Up()
		ctx, cancel := context.WithCancel(t.Context())
		var candidates sync.WaitGroup
		defer candidates.Wait()
		defer cancel()
		var leaders atomic.Int32
		terms := make(chan fencing.Token, 8)
		for _, in := range d.Except(d.Voters()...) {
			candidates.Go(func() {
				assert.ErrorIs(t, election.Run(ctx, in.Node, "singleton", func(ctx context.Context, term *election.Term) error {
					assert.EqualValues(t, 1, leaders.Add(1))
					defer leaders.Add(-1)
					terms <- term.Token()
					<-ctx.Done()
					return ctx.Err()
				}), context.Canceled)
			})
		}
		first := <-terms
		d.Kill(d.Voters()...)
		time.Sleep(stopTime + 30*time.Second)
		require.Len(t, terms, 1)
		require.Greater(t, <-terms, first)
		require.EqualValues(t, 1, leaders.Load())
	})
}

func TestLingerEndsAtAFounding(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d, ctx := testcluster.New(t, testcluster.Discover(0)), testenv.Within(t, time.Hour)
		d.Configure = func(o *quorumlock.Options) { o.SessionTTL = 2 * time.Minute }
		d.Add(7)
		d.AwaitHealthy(5 * time.Minute)
		a, b := d.Except(d.Voters()...)[0], d.Except(d.Voters()...)[1]
		old := a.Status().ClusterID
		for _, name := range []string{"name", "fast/name"} {
			require.NoError(t, a.Hold(name, quorumlock.Linger(time.Minute)).Release(ctx))
		}
		d.Kill(d.Voters()...)
		awaitNewCluster(d, old, 5*time.Minute)
		for _, name := range []string{"name", "fast/name"} {
			b.Hold(name)
			_, err := a.TryAcquire(ctx, name, quorumlock.Linger(time.Minute))
			require.ErrorIs(t, err, quorumlock.ErrHeld)
		}
	})
}

func TestShutdownDuringAFounding(t *testing.T) {
	testenv.SkipSlow(t)
	for _, after := range []time.Duration{0, time.Second, 2300 * time.Millisecond, 3 * time.Second, 8 * time.Second, 12600 * time.Millisecond, 13 * time.Second} {
		t.Run(after.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(0))
				d.Add(3)
				time.Sleep(after)
				require.Less(t, d.Terminate(d.Running()[0]), 5*time.Second)
				d.AwaitHealthy(time.Minute)
			})
		})
	}
}
