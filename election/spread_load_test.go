package election_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// A workload says how many units each key finishes in a second.
type workload struct {
	*fleet
	keys []string
	// period is the time between two calls of Progress, and noise is by how much a call may differ from the average.
	period time.Duration
	noise  float64

	mu    sync.Mutex
	dice  *rand.Rand
	rates map[string]float64
}

// newWorkload gives the keys the rates of Zipf's law, in a random order. The keys beyond busy are idle.
func newWorkload(f *fleet, keys, busy int, seed uint64) *workload {
	w := &workload{fleet: f, keys: numbered(0, keys), period: 5 * time.Second, dice: rand.New(rand.NewPCG(seed, 0)), rates: map[string]float64{}}
	for rank, i := range w.dice.Perm(keys)[:busy] {
		w.rates[w.keys[i]] = 10_000 / float64(rank+1)
	}
	return w
}

func (w *workload) units(key string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return int(w.rates[key] * w.period.Seconds() * (1 + w.noise*(2*w.dice.Float64()-1)))
}

func (w *workload) scale(key string, factor float64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.rates[key] *= factor
}

// byRate returns the keys that have a rate, the heaviest first.
func (w *workload) byRate() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.SortedFunc(maps.Keys(w.rates), func(a, b string) int { return cmp.Compare(w.rates[b], w.rates[a]) })
}

func (w *workload) program(ctx context.Context, id uint64) error {
	return election.Spread(ctx, w.Node(id), tenants, listOf(w.keys...), func(ctx context.Context, key string, term *election.Term) error {
		defer w.begin(id, key, term)()
		for {
			select {
			case <-time.After(w.period):
				term.Progress(w.units(key))
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	})
}

// requireBalance checks the busiest pod against the larger of the average load and the heaviest key, and checks the ceiling.
func (w *workload) requireBalance() {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	var loads []float64
	var total float64
	var running int
	for _, id := range w.ids() {
		var load float64
		for _, key := range w.keysOf(id) {
			load += w.rates[key]
			running++
		}
		loads = append(loads, math.Round(load))
		total += load
	}
	require.Equal(w.t, len(w.keys), running)
	lowest := max(total/float64(len(loads)), slices.Max(slices.Collect(maps.Values(w.rates))))
	require.LessOrEqual(w.t, slices.Max(loads), 1.2*lowest, "loads %v", loads)
	require.LessOrEqual(w.t, slices.Max(w.loads()), w.ceiling())
}

func (w *workload) ceiling() int { return (2*len(w.keys) + len(w.pods) - 1) / len(w.pods) }

// settle starts all pods, and checks the balance after three minutes.
func (w *workload) settle() {
	w.t.Helper()
	w.start(w.program, w.Replicas()...)
	time.Sleep(3 * time.Minute)
	w.requireBalance()
	require.LessOrEqual(w.t, w.takeCost().peak, w.ceiling())
}

// requireRest checks that fewer than one key in a hundred moves in a minute.
func (w *workload) requireRest(minutes int) {
	w.t.Helper()
	time.Sleep(time.Duration(minutes) * time.Minute)
	require.Less(w.t, 100*w.takeCost().moves(), minutes*len(w.keys))
}

func TestSpreadBalancesZipfLoadsAndComesToRest(t *testing.T) {
	testenv.SkipSlow(t)
	for pods, minutes := range map[int]int{3: 10, 6: 10, 30: 3} { // a large cluster takes long to simulate
		t.Run(fmt.Sprint(pods), func(t *testing.T) {
			withFleet(t, locktest.Config{Instances: pods}, func(t *testing.T, f *fleet) {
				w := newWorkload(f, 300, 300, uint64(pods))
				w.noise = 0.3
				w.settle()
				w.requireRest(minutes)
				w.requireBalance()
			})
		})
	}
}

func TestSpreadMakesRoomForAKeyThatGetsBusy(t *testing.T) {
	testenv.SkipSlow(t)
	for _, rank := range []int{1, 3} {
		t.Run(fmt.Sprint("rank ", rank), func(t *testing.T) {
			withFleet(t, locktest.Config{Instances: 3}, func(t *testing.T, f *fleet) {
				w := newWorkload(f, 300, 300, 1)
				w.settle()
				hot := w.byRate()[rank]
				w.scale(hot, 10)
				time.Sleep(3 * time.Minute)
				w.requireBalance()
				c := f.takeCost()
				require.Positive(t, c.moves())
				require.LessOrEqual(t, c.terms[hot], 1)
			})
		})
	}
}

func TestSpreadKeepsItsBalanceThroughARollingUpdate(t *testing.T) {
	testenv.SkipSlow(t)
	for _, overlap := range []time.Duration{2 * time.Second, 20 * time.Second} {
		t.Run(overlap.String(), func(t *testing.T) {
			withFleet(t, locktest.Config{Instances: 4}, func(t *testing.T, f *fleet) {
				w := newWorkload(f, 300, 300, 2)
				w.scale(w.byRate()[0], 3) // so that one pod has few keys
				w.settle()
				f.update(w.program, overlap)
				time.Sleep(time.Second)
				w.requireBalance()
				time.Sleep(2 * time.Minute)
				w.requireBalance()
				require.Equal(t, 300, f.takeCost().moves())
			})
		})
	}
}

func TestSpreadDividesTheKeysOfADeadPodByLoad(t *testing.T) {
	withFleet(t, locktest.Config{Instances: 4}, func(t *testing.T, f *fleet) {
		w := newWorkload(f, 300, 300, 3)
		w.scale(w.byRate()[0], 3)
		w.settle()
		victim := slices.MaxFunc(f.ids(), func(a, b uint64) int { return len(f.keysOf(a)) - len(f.keysOf(b)) })
		orphans := len(f.keysOf(victim))
		f.kill(victim)
		time.Sleep(20 * time.Second) // no running key moves for balance that soon
		w.requireBalance()
		require.Equal(t, orphans, f.takeCost().moves())
	})
}

func TestSpreadWithMostlyIdleKeysKeepsItsCeiling(t *testing.T) {
	testenv.SkipSlow(t)
	withFleet(t, locktest.Config{Instances: 3}, func(t *testing.T, f *fleet) {
		w := newWorkload(f, 300, 4, 4)
		w.settle()
		for range 4 {
			f.add(w.program)
		}
		time.Sleep(time.Minute)
		w.requireBalance()
		require.GreaterOrEqual(t, f.loads()[0], 300/7/2, "a new pod takes idle keys too")
		f.takeCost()
		w.requireRest(1)
	})
}

func TestSpreadBalancesKeysThatReportInBatches(t *testing.T) {
	testenv.SkipSlow(t)
	withFleet(t, locktest.Config{Instances: 3}, func(t *testing.T, f *fleet) {
		w := newWorkload(f, 60, 60, 5)
		w.period = time.Minute
		w.scale(w.byRate()[0], 2)
		w.settle()
		time.Sleep(5 * time.Minute)
		w.requireBalance()
		require.Zero(t, f.takeCost().moves())
	})
}

func TestSteadyProgressWritesNoLogEntries(t *testing.T) {
	testenv.SkipSlow(t)
	withFleet(t, locktest.Config{Instances: 3}, func(t *testing.T, f *fleet) {
		w := newWorkload(f, 30, 30, 6)
		w.settle()
		time.Sleep(4 * time.Minute) // until the meters have forgotten the start of their keys
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var isSynced bool
		for e, err := range f.Node(1).Watch(ctx, tenants) {
			if err == nil {
				require.False(t, isSynced, "%v of %s", e.Kind, e.Name)
				isSynced = e.Kind == quorumlock.EventSynced
			}
		}
		require.True(t, isSynced)
	})
}

func TestProgressAllocatesNothing(t *testing.T) {
	node := locktest.New(t, locktest.Config{}).Node(1)
	term, err := election.Campaign(t.Context(), node, "exporter")
	require.NoError(t, err)
	require.Zero(t, testing.AllocsPerRun(100, func() { term.Progress(1) }))
	require.NoError(t, term.Resign(t.Context()))
}

func TestProgressResetsTheBackoff(t *testing.T) {
	type function = func(context.Context, *election.Term) error
	for name, run := range map[string]func(context.Context, *quorumlock.Node, function) error{
		"Run": func(ctx context.Context, node *quorumlock.Node, fn function) error {
			return election.Run(ctx, node, "exporter", fn)
		},
		"Spread": func(ctx context.Context, node *quorumlock.Node, fn function) error {
			return election.Spread(ctx, node, tenants, listOf("a"), func(ctx context.Context, _ string, term *election.Term) error { return fn(ctx, term) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, locktest.Config{Instances: 1}, func(t *testing.T, f *fleet) {
				units := []int{0, 0, 0, -1, 0, 0, 0, 1, 0, 0, 1, 1}
				var pauses []time.Duration
				var failedAt time.Time
				ctx, cancel := context.WithCancel(t.Context())
				err := run(ctx, f.Node(1), func(_ context.Context, term *election.Term) error {
					if !failedAt.IsZero() {
						pauses = append(pauses, time.Since(failedAt))
					}
					if len(pauses) >= len(units) {
						cancel()
						return nil
					}
					term.Progress(units[len(pauses)])
					failedAt = time.Now()
					return errors.New("the connection was reset")
				})
				require.ErrorIs(t, err, context.Canceled)
				require.Greater(t, max(pauses[5], pauses[6]), 700*time.Millisecond, "without progress")
				for i, pause := range pauses[:len(units)] {
					if units[i] > 0 {
						require.Less(t, pause, 100*time.Millisecond, "after call %d", i)
					}
				}
			})
		})
	}
}
