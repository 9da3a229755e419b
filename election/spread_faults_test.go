package election_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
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

// The tests of this file break one key, one pod or the database, and look at the other keys.

// failingSpread returns a program whose keys fail while fails says so. A call needs delay to fail. A running key notices
// the fault within a second.
func (f *fleet) failingSpread(count int, delay time.Duration, fails func(id uint64, key string) bool) program {
	return func(ctx context.Context, id uint64) error {
		return election.Spread(ctx, f.Node(id), tenants, listOf(numbered(0, count)...), func(ctx context.Context, key string, term *election.Term) error {
			if fails(id, key) {
				wait(ctx, delay)
				return errDown
			}
			defer f.begin(id, key, term)()
			for wait(ctx, time.Second) {
				if fails(id, key) {
					return errDown
				}
			}
			return nil
		})
	}
}

// wait sleeps, and reports whether ctx has lasted that long.
func wait(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

func (f *fleet) total() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.running)
}

// requireTotalWithin waits until this many keys run.
func (f *fleet) requireTotalWithin(limit time.Duration, want int) {
	f.t.Helper()
	for end := time.Now().Add(limit); f.total() != want && time.Now().Before(end); {
		time.Sleep(100 * time.Millisecond)
	}
	require.Equal(f.t, want, f.total(), "after %v", limit)
}

func TestSpreadMovesKeysOffAPodOnWhichTheyFail(t *testing.T) {
	testenv.SkipSlow(t)
	for name, c := range map[string]struct {
		keys  int
		delay time.Duration
	}{
		"at once":          {keys: 30},
		"by a timeout":     {keys: 30, delay: 30 * time.Second},
		"its only one key": {keys: 3},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
				var broken atomic.Uint64
				f.startAll(f.failingSpread(c.keys, c.delay, func(id uint64, _ string) bool { return id == broken.Load() }))
				broken.Store(2)
				time.Sleep(2 * time.Second)
				f.requireTotalWithin(2*time.Minute, c.keys)
				require.Equal(t, c.keys/3, f.takeCost().moves(), "no healthy key has moved")
				time.Sleep(time.Second)
				require.Contains(t, f.warnings(2), "keys fail in this process but work in others")

				time.Sleep(4*time.Minute + 30*time.Second)
				require.Equal(t, c.keys, f.total())
				require.Equal(t, 2, f.takeCost().moves(), "each probe interrupts one key")

				broken.Store(0)
				f.requireAfter(6*time.Minute, c.keys/3, c.keys/3, c.keys/3)
				require.Empty(t, f.Node(2).Status().Warnings)
			})
		})
	}
}

func TestSpreadGivesKeysToAFailingPodIfNoOtherIsLeft(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		var broken atomic.Uint64
		broken.Store(2)
		f.startAll(f.failingSpread(9, 0, func(id uint64, _ string) bool { return id == broken.Load() }))
		f.requireAfter(35*time.Second, 0, 4, 5)
		broken.Store(0)
		f.cancel(1, 3)
		f.requireTotalWithin(17*time.Second, 9)
	})
}

// Each pod that has only this key seems broken at first.
func TestSpreadComesToRestWithAKeyThatFailsOnEveryPod(t *testing.T) {
	testenv.SkipSlow(t)
	for _, keys := range []int{2, 3} {
		t.Run(fmt.Sprint(keys, " keys"), func(t *testing.T) {
			withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
				f.startAll(f.failingSpread(keys, 0, func(_ uint64, key string) bool { return key == "00000" }))
				time.Sleep(7 * time.Minute)
				require.LessOrEqual(t, f.takeCost().moves(), 3)
				f.requireNoFailingPodFor(15 * time.Minute)
				require.Zero(t, f.takeCost().moves())
			})
		})
	}
}

func TestSpreadResumesInPlaceSoonAfterAnOutage(t *testing.T) {
	testenv.SkipSlow(t)
	for name, c := range map[string]struct {
		keys  int
		delay time.Duration
	}{
		"many keys":    {keys: 90},
		"few keys":     {keys: 6},
		"one key each": {keys: 3},
		"timeouts":     {keys: 90, delay: 8 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
				var isDown atomic.Bool
				var calls atomic.Int64
				f.startAll(f.failingSpread(c.keys, c.delay, func(uint64, string) bool {
					calls.Add(1)
					return isDown.Load()
				}))
				placement := func() [][]string { return [][]string{f.keysOf(1), f.keysOf(2), f.keysOf(3)} }
				before := placement()
				isDown.Store(true)
				time.Sleep(90 * time.Second)
				calls.Store(0)
				time.Sleep(time.Minute)
				require.LessOrEqual(t, int(calls.Load()), 4*c.keys+3*12, "each key backs off, and each pod has an early retry every 5 s")
				isDown.Store(false)
				f.requireTotalWithin(15*time.Second, c.keys)
				time.Sleep(time.Minute)
				require.Equal(t, before, placement())
			})
		})
	}
}

func (f *fleet) requireNoFailingPodFor(d time.Duration) {
	f.t.Helper()
	for range d / (10 * time.Second) {
		time.Sleep(10 * time.Second)
		for _, id := range f.ids() {
			require.NotContains(f.t, f.warnings(id), "has given them up")
		}
	}
}

func TestSpreadBlamesNoPodIfOneJoinsDuringAnOutage(t *testing.T) {
	testenv.SkipSlow(t)
	for name, c := range map[string]struct {
		keys    int
		healthy string // the keys below it keep working
		delay   time.Duration
	}{
		"most keys fail":       {keys: 160, healthy: "00040"},
		"all keys fail slowly": {keys: 24, delay: 80 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, locktest.Config{Replicas: 4}, func(t *testing.T, f *fleet) {
				var isDown atomic.Bool
				main := f.failingSpread(c.keys, c.delay, func(_ uint64, key string) bool { return isDown.Load() && key >= c.healthy })
				f.start(main, 1, 2, 3)
				time.Sleep(25 * time.Second)
				isDown.Store(true)
				f.requireNoFailingPodFor(time.Minute + 2*c.delay)
				f.start(main, 4)
				f.requireNoFailingPodFor(4 * time.Minute)
			})
		})
	}
}

func TestSpreadMovesKeysOffAFailingPodIfTermsAreShort(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		f.startAll(func(ctx context.Context, id uint64) error {
			return election.Spread(ctx, f.Node(id), tenants, listOf(numbered(0, 6)...), func(ctx context.Context, _ string, _ *election.Term) error {
				if id == 2 {
					return errDown
				}
				wait(ctx, 3*time.Second)
				return nil
			})
		})
		time.Sleep(time.Minute)
		require.Contains(t, f.warnings(2), "has given them up")
	})
}

func TestRecordsOfOneDeathMakeRoomForKeysUnderAQuota(t *testing.T) {
	config := locktest.Config{Replicas: 3, Options: func(o *quorumlock.Options) { o.Quotas = []quorumlock.Quota{{Prefix: tenants, Holds: 1000}} }}
	withFleet(t, config, func(t *testing.T, f *fleet) {
		f.startAll(f.spreadOf(1950))
		f.kill(1)
		time.Sleep(time.Second)
		f.requireTotalWithin(35*time.Second, 1950)
	})
}

// killAndRestart kills each pod that runs the key, and restarts it as Kubernetes does: after a second for the first time, and
// then after a delay that doubles from 10 s. It returns the deaths, the average number of running keys, and the DeadlyKey
// of each pod at any time.
func (f *fleet) killAndRestart(key string, d time.Duration, main program) (deaths int, average float64, named []string) {
	const step = 500 * time.Millisecond
	delays, restarts := map[uint64]time.Duration{}, map[uint64]time.Time{}
	for range d / step {
		time.Sleep(step)
		for _, id := range f.Replicas() {
			if f.pods[id] == nil {
				continue
			}
			if deadly := f.stats(id).DeadlyKey; deadly != "" && !slices.Contains(named, deadly) {
				named = append(named, deadly)
			}
			if slices.Contains(f.keysOf(id), key) {
				require.NoError(f.t, f.Node(id).Close())
				f.cancel(id)
				deaths++
				restarts[id] = time.Now().Add(time.Second + delays[id])
				delays[id] = max(2*delays[id], 10*time.Second)
			}
		}
		for id, due := range restarts {
			if time.Now().After(due) {
				delete(restarts, id)
				require.NoError(f.t, f.Restart(id))
				f.start(main, id)
			}
		}
		average += float64(f.total()) / float64(d/step)
	}
	return deaths, average, named
}

func TestSpreadFindsAKeyThatKillsItsProcess(t *testing.T) {
	testenv.SkipSlow(t)
	for name, c := range map[string]struct {
		pods int
		age  time.Duration // of the spread when the key begins to kill
	}{
		"three pods":     {pods: 3, age: 90 * time.Second},
		"from the start": {pods: 3, age: 15 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			config := locktest.Config{Instances: c.pods, Options: func(o *quorumlock.Options) { o.StaysListed = true }}
			withFleet(t, config, func(t *testing.T, f *fleet) {
				const deadly = "00007"
				main := f.spreadOf(61)
				f.start(main, f.Replicas()...)
				time.Sleep(c.age)
				deaths, average, named := f.killAndRestart(deadly, 10*time.Minute, main)
				require.Greater(t, average, 54.0, "nine tenths of the harmless keys")
				require.LessOrEqual(t, deaths, 9)
				require.Contains(t, named, deadly)
			})
		})
	}
}

func TestSpreadDelaysNoKeyForOneDeathOrForOutagesOfTheQuorum(t *testing.T) {
	testenv.SkipSlow(t)
	withFleet(t, locktest.Config{Instances: 5}, func(t *testing.T, f *fleet) {
		f.startAll(f.spreadOf(40))
		for range 3 {
			for _, id := range f.Replicas() {
				f.Isolate(id)
			}
			f.requireTotalWithin(15*time.Second, 0)
			time.Sleep(5 * time.Second)
			f.Heal()
			f.requireTotalWithin(14*time.Second, 40)
		}
		f.takeCost()
		f.kill(1)
		time.Sleep(time.Second)
		f.requireTotalWithin(13*time.Second, 40)

		time.Sleep(62 * time.Second)
		for info, err := range f.Node(2).List(t.Context(), tenants+"0") {
			require.NoError(t, err)
			require.NotContains(t, info.Name, "#", "a key that has run for a minute has no record")
		}
	})
}

func TestKeyThatFailsSlowlyCountsAsFailing(t *testing.T) {
	withRunAndSpread(t, func(t *testing.T, f *fleet, start func(leadFunc, ...election.Option)) {
		var terms atomic.Int32
		start(func(ctx context.Context, term *election.Term) error {
			if terms.Add(1) > 4 {
				return until(ctx, term)
			}
			wait(ctx, 127*time.Second)
			return errDown
		})
		time.Sleep(150 * time.Second)
		require.Empty(t, f.Node(1).Status().Warnings, "one failure may be the end of good work")
		time.Sleep(110 * time.Second)
		for terms.Load() <= 4 {
			require.Contains(t, f.warnings(1), errDown.Error())
			time.Sleep(5 * time.Second)
		}
		time.Sleep(265 * time.Second)
		require.Empty(t, f.Node(1).Status().Warnings)
	})
}

func TestErrorAfterTheEndOfATermIsLoggedUnlessItIsTheCancellation(t *testing.T) {
	errCheckpoint := errors.New("the checkpoint was not saved")
	for name, c := range map[string]struct {
		result   func(context.Context) error
		isLogged bool
	}{
		"nil":           {result: func(context.Context) error { return nil }},
		"Err":           {result: context.Context.Err},
		"Cause":         {result: context.Cause},
		"wrapped":       {result: func(ctx context.Context) error { return fmt.Errorf("poll: %w", context.Cause(ctx)) }},
		"another error": {result: func(context.Context) error { return errCheckpoint }, isLogged: true},
		"joined":        {result: func(ctx context.Context) error { return errors.Join(ctx.Err(), errCheckpoint) }, isLogged: true},
	} {
		t.Run(name, func(t *testing.T) {
			var log cronJob
			config := locktest.Config{Replicas: 1, Options: func(o *quorumlock.Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) }}
			withFleet(t, config, func(t *testing.T, f *fleet) {
				lead := func(ctx context.Context, _ *election.Term) error {
					<-ctx.Done()
					return c.result(ctx)
				}
				var list switchableList
				list.set(listOf("removed", "stopped"))
				f.start(func(ctx context.Context, id uint64) error {
					var singleton sync.WaitGroup
					defer singleton.Wait()
					singleton.Go(func() { _ = election.Run(ctx, f.Node(id), "singleton", lead) })
					return election.Spread(ctx, f.Node(id), tenants, list.keys, func(ctx context.Context, _ string, term *election.Term) error {
						return lead(ctx, term)
					})
				}, 1)
				time.Sleep(5 * time.Second)
				list.set(listOf("stopped"))
				time.Sleep(11 * time.Second)
				f.cancel(1)
				require.Equal(t, map[bool]int{true: 3}[c.isLogged], strings.Count(log.logged(), "function failed after its term ended"))
			})
		})
	}
}

func TestSpreadReportsAKeyThatSomethingElseHolds(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		hold, err := f.Node(1).Acquire(t.Context(), tenants+"00002")
		require.NoError(t, err)
		f.startAll(f.spreadOf(6))
		require.Equal(t, 1, f.stats(2).Leaderless)
		require.Contains(t, f.warnings(2), `something outside the spread holds their locks: 1 in all, and the first is "tenant/00002"`)
		require.NoError(t, hold.Release(t.Context()))
		f.requireAfter(2*time.Second, 2, 2, 2)
		require.Zero(t, f.stats(2).Leaderless)
		require.Empty(t, f.Node(2).Status().Warnings)
	})
}
