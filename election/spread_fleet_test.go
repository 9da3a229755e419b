package election_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/locktest"
)

const tenants = "tenant/"

// A fleet runs a program in each pod of a cluster on simulated time, with the timeouts of production. It records which pod
// runs which key.
type fleet struct {
	*locktest.Cluster
	t    *testing.T
	pods map[uint64]*pod

	mu      sync.Mutex
	running map[string]uint64
	held    map[uint64]int
	tokens  map[string]fencing.Token
	endedAt map[string]time.Time
	cost    cost
	wrong   []string
}

// A cost is what has happened to the keys since the last call of takeCost.
type cost struct {
	terms map[string]int // new terms by key
	pause time.Duration  // the longest time between two terms of a key
	peak  int            // the most keys that one pod has run at once
}

func (c cost) moves() (total int) {
	for _, terms := range c.terms {
		total += terms
	}
	return total
}

type pod struct {
	cancel func()
	ended  chan struct{}
	err    error
}

type program func(ctx context.Context, id uint64) error

func withFleet(t *testing.T, config locktest.Config, test func(*testing.T, *fleet)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		custom := config.Options
		config.Options = func(o *quorumlock.Options) {
			o.ElectionTimeout = time.Second
			o.SessionTTL = 10 * time.Second
			o.Logger = slog.New(slog.DiscardHandler)
			if custom != nil {
				custom(o)
			}
		}
		f := &fleet{
			Cluster: locktest.New(t, config),
			t:       t,
			pods:    map[uint64]*pod{},
			running: map[string]uint64{},
			held:    map[uint64]int{},
			tokens:  map[string]fencing.Token{},
			endedAt: map[string]time.Time{},
			cost:    cost{terms: map[string]int{}},
		}
		t.Cleanup(func() {
			f.cancel(f.ids()...)
			require.Empty(t, f.wrong)
		})
		test(t, f)
	})
}

func numbered(from, to int) (keys []string) {
	for i := from; i < to; i++ {
		keys = append(keys, fmt.Sprintf("%05d", i))
	}
	return keys
}

func listOf(keys ...string) func(context.Context) ([]string, error) {
	return func(context.Context) ([]string, error) { return keys, nil }
}

// lead returns a function that records its terms, and runs until its context ends.
func (f *fleet) lead(id uint64) func(context.Context, string, *election.Term) error {
	return func(ctx context.Context, key string, term *election.Term) error {
		defer f.begin(id, key, term)()
		<-ctx.Done()
		return ctx.Err()
	}
}

func (f *fleet) begin(id uint64, key string, term *election.Term) (end func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if other := f.running[key]; other != 0 {
		f.wrong = append(f.wrong, fmt.Sprintf("pod %d runs %q beside pod %d", id, key, other))
	}
	if term.Token() <= f.tokens[key] {
		f.wrong = append(f.wrong, fmt.Sprintf("the token of %q has not grown", key))
	}
	if ended, ok := f.endedAt[key]; ok {
		f.cost.pause = max(f.cost.pause, time.Since(ended))
	}
	f.running[key] = id
	f.tokens[key] = term.Token()
	f.cost.terms[key]++
	f.held[id]++
	f.cost.peak = max(f.cost.peak, f.held[id])
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.running, key)
		f.held[id]--
		f.endedAt[key] = time.Now()
	}
}

// spreadOf returns a program that spreads a fixed number of keys.
func (f *fleet) spreadOf(count int, opts ...election.Option) program {
	return func(ctx context.Context, id uint64) error {
		return election.Spread(ctx, f.Node(id), tenants, listOf(numbered(0, count)...), f.lead(id), opts...)
	}
}

func (f *fleet) ids() []uint64 { return slices.Sorted(maps.Keys(f.pods)) }

func (f *fleet) start(main program, ids ...uint64) {
	for _, id := range ids {
		ctx, cancel := context.WithCancel(context.Background())
		p := &pod{cancel: cancel, ended: make(chan struct{})}
		f.pods[id] = p
		go func() {
			defer close(p.ended)
			p.err = main(ctx, id)
		}()
	}
}

// startAll starts the program in every pod, and waits until all are established members.
func (f *fleet) startAll(main program) {
	f.start(main, f.Replicas()...)
	time.Sleep(25 * time.Second)
	f.takeCost()
}

func (f *fleet) add(main program) uint64 {
	id, err := f.Add()
	require.NoError(f.t, err)
	f.start(main, id)
	require.NoError(f.t, f.Node(id).Ready(f.t.Context()))
	return id
}

// cancel ends the programs, and waits for them.
func (f *fleet) cancel(ids ...uint64) {
	for _, id := range ids {
		f.pods[id].cancel()
	}
	for _, id := range ids {
		<-f.pods[id].ended
		delete(f.pods, id)
	}
}

// stop is SIGTERM.
func (f *fleet) stop(ids ...uint64) {
	f.cancel(ids...)
	require.NoError(f.t, f.Remove(f.t.Context(), ids...))
}

// kill is a crash. The program of a crashed node must return by itself.
func (f *fleet) kill(id uint64) {
	require.NoError(f.t, f.Crash(id))
	<-f.pods[id].ended
	require.ErrorIs(f.t, f.pods[id].err, quorumlock.ErrClosed)
	f.cancel(id)
}

// update replaces one pod after the other. Each new pod runs for overlap before an old pod stops.
func (f *fleet) update(main program, overlap time.Duration) {
	for _, old := range f.ids() {
		f.add(main)
		time.Sleep(overlap)
		f.stop(old)
	}
}

// keysOf returns the keys that a pod runs.
func (f *fleet) keysOf(id uint64) (keys []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for key, runner := range f.running {
		if runner == id {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// loads returns the number of keys of each pod, in ascending order.
func (f *fleet) loads() (loads []int) {
	for _, id := range f.ids() {
		loads = append(loads, len(f.keysOf(id)))
	}
	slices.Sort(loads)
	return loads
}

func (f *fleet) takeCost() cost {
	f.mu.Lock()
	defer f.mu.Unlock()
	c := f.cost
	f.cost = cost{terms: map[string]int{}}
	return c
}

// requireAfter waits, checks the loads, and returns the cost since the last check.
func (f *fleet) requireAfter(wait time.Duration, loads ...int) cost {
	f.t.Helper()
	time.Sleep(wait)
	require.Equal(f.t, loads, f.loads())
	return f.takeCost()
}

func (f *fleet) stats(id uint64) quorumlock.SpreadStats { return f.Node(id).Stats().Spreads[tenants] }

func (f *fleet) warnings(id uint64) string { return fmt.Sprint(f.Node(id).Status().Warnings) }
