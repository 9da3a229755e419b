package election_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// The tests of this file change the pods of a spread.

// oneHandOff is more than a release and a grant take on simulated time, and less than a plan waits.
const oneHandOff = 5 * time.Millisecond

var (
	threeInstances = locktest.Config{Instances: 3}
	threeReplicas  = locktest.Config{Replicas: 3}
)

func TestSpreadMovesOnlyTheShareOfAPod(t *testing.T) {
	withFleet(t, threeInstances, func(t *testing.T, f *fleet) {
		main := f.spreadOf(60)
		f.start(main, 1, 2, 3)
		require.Equal(t, 60, f.requireAfter(25*time.Second, 20, 20, 20).moves(), "pods that start together share at once")

		f.add(main)
		f.requireAfter(29*time.Second, 0, 20, 20, 20)
		joined := f.requireAfter(3*time.Second, 15, 15, 15, 15)
		require.Equal(t, 15, joined.moves())
		require.Less(t, joined.pause, oneHandOff)

		f.stop(1)
		left := f.requireAfter(time.Second, 20, 20, 20)
		require.Equal(t, 15, left.moves())

		time.Sleep(10 * time.Second)
		f.kill(2)
		require.Equal(t, 20, f.requireAfter(15*time.Second, 30, 30).moves())
	})
}

func TestSpreadGivesPodsThatJoinTogetherTheirKeysInOneStep(t *testing.T) {
	testenv.SkipSlow(t)
	withFleet(t, threeInstances, func(t *testing.T, f *fleet) {
		main := f.spreadOf(60)
		f.startAll(main)
		for range 3 {
			f.add(main)
			time.Sleep(3 * time.Second)
		}
		require.Equal(t, 30, f.requireAfter(35*time.Second, 10, 10, 10, 10, 10, 10).moves())
	})
}

func TestSpreadInARollingUpdate(t *testing.T) {
	testenv.SkipSlow(t)
	for name, c := range map[string]struct {
		overlap  time.Duration
		maxMoves int
	}{
		"quick":           {overlap: 3 * time.Second, maxMoves: 50},
		"by the manifest": {overlap: 22 * time.Second, maxMoves: 50},
		"slow":            {overlap: 45 * time.Second, maxMoves: 100},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, threeInstances, func(t *testing.T, f *fleet) {
				main := f.spreadOf(50)
				f.startAll(main)
				f.update(main, c.overlap)
				require.LessOrEqual(t, f.requireAfter(45*time.Second, 16, 17, 17).moves(), c.maxMoves)
			})
		})
	}
}

// Kubernetes starts the next new pod as soon as it has deleted an old pod, which gets SIGTERM only after its preStop hook.
func TestSpreadMovesEachKeyOnceWhenStepsOverlap(t *testing.T) {
	testenv.SkipSlow(t)
	withFleet(t, locktest.Config{Instances: 5}, func(t *testing.T, f *fleet) {
		main := f.spreadOf(103)
		f.startAll(main)
		f.add(main)
		f.add(main) // a surge of two
		for _, old := range [][]uint64{{1, 2}, {3, 4}, {5}} {
			time.Sleep(17 * time.Second)
			for range min(len(old), 10-int(slices.Max(f.ids()))) {
				f.add(main)
			}
			time.Sleep(5 * time.Second)
			f.stop(old...)
		}
		require.Equal(t, 103, f.requireAfter(45*time.Second, 20, 20, 21, 21, 21).moves())
	})
}

func TestSpreadPassesAKeyOnOnlyAfterItsFunctionHasReturned(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		var causes sync.Map
		f.startAll(func(ctx context.Context, id uint64) error {
			return election.Spread(ctx, f.Node(id), tenants, listOf(numbered(0, 6)...), func(ctx context.Context, key string, term *election.Term) error {
				defer f.begin(id, key, term)()
				<-ctx.Done()
				causes.Store(key, context.Cause(ctx))
				time.Sleep(3 * time.Second)
				return nil
			})
		})
		leaving, key := f.pods[1], f.keysOf(1)[0]
		f.cancel(1)
		require.ErrorIs(t, leaving.err, context.Canceled)
		cause, _ := causes.Load(key)
		require.ErrorIs(t, cause.(error), context.Canceled)
		require.Less(t, f.requireAfter(time.Second, 3, 3).pause, oneHandOff)
	})
}

func TestSpreadEndsTheTermsOfAPodThatIsCutOff(t *testing.T) {
	withFleet(t, threeInstances, func(t *testing.T, f *fleet) {
		f.startAll(f.spreadOf(30))
		f.Isolate(1)
		f.requireAfter(15*time.Second, 0, 15, 15)
		require.Zero(t, f.stats(1).Leading)
		require.EqualValues(t, 10, f.stats(1).Failures)
		f.Heal()
		require.Equal(t, 10, f.requireAfter(time.Minute, 10, 10, 10).moves())
	})
}

func TestSpreadGivesNoRunningKeyToAPodInACrashLoop(t *testing.T) {
	testenv.SkipSlow(t)
	withFleet(t, threeInstances, func(t *testing.T, f *fleet) {
		main := f.spreadOf(60)
		f.startAll(main)
		ill := f.add(main)
		live := func(d time.Duration) {
			time.Sleep(d)
			require.Empty(t, f.keysOf(ill))
			require.NoError(t, f.Restart(ill)) // like a container, which keeps its volume
			f.cancel(ill)
			f.start(main, ill)
		}
		live(25 * time.Second)
		live(40 * time.Second) // longer than a new pod waits
		require.Zero(t, f.takeCost().moves())

		f.add(main)
		live(40 * time.Second)
		f.requireAfter(5*time.Second, 0, 15, 15, 15, 15) // the crash loop does not hold up the balance

		f.stop(1)
		require.Equal(t, 15, f.requireAfter(time.Second, 0, 20, 20, 20).moves())
		require.Equal(t, 15, f.requireAfter(54*time.Second, 15, 15, 15, 15).moves(), "the pod has recovered")
	})
}

// A process that starts empty cannot know that it is in a crash loop, and each of its sessions stays a member for the TTL.
func TestSpreadGivesNoFreeKeyToAPodThatKeepsStartingEmpty(t *testing.T) {
	withFleet(t, threeInstances, func(t *testing.T, f *fleet) {
		main := f.spreadOf(30)
		f.startAll(main)
		for range 10 {
			f.kill(3)
			require.NoError(t, f.Restart(3))
			f.start(main, 3)
			time.Sleep(2 * time.Second)
			require.Empty(t, f.keysOf(3))
		}
		require.Equal(t, []int{0, 15, 15}, f.loads())
	})
}

func TestSpreadGivesTheKeysOfADeadPodToThoseThatHaveJustJoined(t *testing.T) {
	withFleet(t, threeInstances, func(t *testing.T, f *fleet) {
		main := f.spreadOf(30)
		f.startAll(main)
		f.add(main)
		f.add(main)
		time.Sleep(4 * time.Second)
		f.kill(1)
		f.requireAfter(15*time.Second, 5, 5, 10, 10)
	})
}

func TestSpreadGivesTheKeysOfAnUnhealthyPodAway(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		var sick, checks atomic.Uint64
		f.startAll(func(ctx context.Context, id uint64) error {
			return f.spreadOf(30, election.Health(func(context.Context) error {
				checks.Add(1)
				if id == sick.Load() {
					return errors.New("the disk is full")
				}
				return nil
			}, time.Second))(ctx, id)
		})
		require.Less(t, checks.Load(), uint64(3*30), "one check serves all keys")
		sick.Store(2)
		require.Equal(t, 10, f.requireAfter(2*time.Second, 0, 15, 15).moves())
		require.Contains(t, f.warnings(2), "the disk is full")
		require.Zero(t, f.requireAfter(time.Minute, 0, 15, 15).moves())

		sick.Store(0)
		require.Equal(t, 10, f.requireAfter(35*time.Second, 10, 10, 10).moves())
		require.Empty(t, f.Node(2).Status().Warnings)
	})
}

func TestSpreadReplacesOneRunForEachKey(t *testing.T) {
	testenv.SkipSlow(t)
	withFleet(t, threeInstances, func(t *testing.T, f *fleet) {
		runs := func(ctx context.Context, id uint64) error {
			var all sync.WaitGroup
			for _, key := range numbered(0, 30) {
				all.Go(func() {
					_ = election.Run(ctx, f.Node(id), tenants+key, func(ctx context.Context, term *election.Term) error {
						return f.lead(id)(ctx, key, term)
					}, election.Retry(time.Minute))
				})
			}
			all.Wait()
			return nil
		}
		f.startAll(runs)
		f.update(f.spreadOf(30), 22*time.Second)
		require.Less(t, f.requireAfter(time.Second, 10, 10, 10).pause, 3*time.Second)

		f.update(runs, 22*time.Second) // the rollback
		require.Less(t, f.requireAfter(time.Second, 0, 0, 30).pause, 3*time.Second)
	})
}

func TestSpreadWithSeveralGroupsAndClients(t *testing.T) {
	groups := locktest.Config{Replicas: 3, Options: func(o *quorumlock.Options) { o.Groups = 3 }}
	withFleet(t, groups, func(t *testing.T, f *fleet) {
		client, err := f.Client(t.Context(), quorumlock.Options{SessionTTL: 10 * time.Second, Logger: discard})
		require.NoError(t, err)
		const clientID = 100
		f.start(func(ctx context.Context, id uint64) error {
			return election.Spread(ctx, client.Node, tenants, listOf(numbered(0, 40)...), f.lead(id))
		}, clientID)
		f.start(f.spreadOf(40), 1, 2, 3)
		f.requireAfter(5*time.Second, 10, 10, 10, 10)
		f.cancel(1, 2)
		require.Equal(t, 20, f.requireAfter(time.Second, 20, 20).moves())
	})
}

func TestSpreadWaitsForRoomToWatch(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		client, err := f.Client(t.Context(), quorumlock.Options{SessionTTL: 10 * time.Second, Logger: discard})
		require.NoError(t, err)
		watching, stopWatching := context.WithCancel(t.Context())
		defer stopWatching()
		for range 1100 { // more than a replica serves for one client
			go func() {
				for range client.Watch(watching, "other/") {
				}
			}()
		}
		time.Sleep(time.Second)
		f.start(func(ctx context.Context, id uint64) error {
			return election.Spread(ctx, client.Node, tenants, listOf(numbered(0, 6)...), f.lead(id))
		}, 100)
		f.start(f.spreadOf(6), 1, 2)
		f.requireAfter(2*time.Second, 0, 3, 3)
		require.Contains(t, fmt.Sprint(client.Status().Warnings), "cannot watch")
		stopWatching()
		f.requireAfter(35*time.Second, 2, 2, 2)
		require.Empty(t, client.Status().Warnings)
	})
}

func TestSpreadJoinsAgainAfterAnOperatorHasEndedItsSession(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		f.startAll(f.spreadOf(30, election.Value("address")))
		leader, err := election.LeaderOf(t.Context(), f.Node(2), tenants+f.keysOf(1)[0])
		require.NoError(t, err)
		require.Equal(t, "address", leader.Value)
		require.NoError(t, f.Node(2).Admin().ForceClose(t.Context(), leader.Session, quorumlock.Audit{By: "test", Reason: "test"}))
		f.requireAfter(time.Second, 0, 15, 15)
		f.requireAfter(40*time.Second, 10, 10, 10)
	})
}
