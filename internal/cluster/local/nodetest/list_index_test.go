package local_test

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// namesAfter returns the names of one page. It may be called on any goroutine.
func namesAfter(t *testing.T, n *quorumlock.Node, prefix, after string, limit int) []string {
	names := []string{}
	for l, err := range n.ListAfter(t.Context(), prefix, after) {
		assert.NoError(t, err)
		if names = append(names, l.Name); len(names) == limit {
			break
		}
	}
	return names
}

// indexed returns how many names a node has in the index of each prefix.
func indexed(n *quorumlock.Node) map[string]int {
	sizes := make(map[string]int)
	for prefix, x := range local.ProbeIndexes(probe.Parts(n).Local.State) {
		sizes[prefix] = x.Names
	}
	return sizes
}

// Each page shows what a naive model has, whatever was taken or released since the page before.
func TestPagesAgainstModel(t *testing.T) {
	prefixes := []string{"", "a", "a/", "a/1", "b/", "fast/", "fast/1", "none"}
	for _, seed := range simlog.Seeds(t, testenv.Sized(t, 2, 1)) {
		simtest.RunWithClientsOf(t, 1+int(seed%2)*2, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
			rng, n := rand.New(rand.NewPCG(seed, 0)), l.Nodes[1]
			listers := []*quorumlock.Node{n, l.Nodes[2], client()}
			model := make(map[string]*quorumlock.Hold)
			draw := func() string { return fmt.Sprint([]string{"a/", "b/", "fast/"}[rng.IntN(3)], rng.IntN(150)) }
			for step := range testenv.Sized(t, 150, 60) {
				for range rng.IntN(16) {
					name, err := draw(), error(nil)
					if h := model[name]; h != nil {
						delete(model, name)
						err = h.Release(t.Context())
					} else { // a shared lock is a queue in the table, and an exclusive one a record
						model[name], err = n.Acquire(t.Context(), name, [][]quorumlock.AcquireOption{nil, {quorumlock.Shared()}}[rng.IntN(2)]...)
					}
					require.NoError(t, err)
				}
				if step%50 == 49 {
					simtest.Elapse(2 * local.IndexTTL)
				}
				prefix, after := prefixes[rng.IntN(len(prefixes))], []string{"", draw()}[rng.IntN(2)]
				want := slices.DeleteFunc(slices.Sorted(maps.Keys(model)), func(name string) bool {
					return !strings.HasPrefix(name, prefix) || name <= after
				})
				got := slices.DeleteFunc(namesAfter(t, listers[rng.IntN(len(listers))], prefix, after, -1), func(name string) bool {
					return strings.HasPrefix(name, shard.OwnershipLockPrefix)
				})
				require.Equal(t, want, got, "step %d, prefix %q, after %q", step, prefix, after)
			}
		})
	}
}

// Concurrent pagers see each lock that stays exactly once while others come and go, and share their indexes.
func TestConcurrentPagers(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		var pagers sync.WaitGroup
		for p := range local.MaxIndexes + 8 {
			prefix := fmt.Sprint(p, "/")
			pagers.Go(func() {
				simtest.HoldNumbered(t, n, prefix, 0, 20)
				var seen []string
				for page := namesAfter(t, n, prefix, "", 6); len(page) > 0; page = namesAfter(t, n, prefix, page[len(page)-1], 6) {
					seen = append(seen, page...)
					for _, h := range simtest.HoldNumbered(t, n, prefix, 20, 25) {
						assert.NoError(t, h.Release(t.Context()))
					}
				}
				assert.Len(t, seen, 20)
				assert.True(t, slices.IsSorted(seen))
			})
		}
		pagers.Wait()
		require.Equal(t, []string{""}, slices.Collect(maps.Keys(indexed(n))))
	})
}

// A page allocates as much with ten times the locks, also if locks change between the pages.
func TestPagingCostIsLinear(t *testing.T) {
	testenv.SkipSlow(t)
	for _, prefix := range []string{"strict/", quorumlock.FastPrefix} {
		simtest.RunWithClientsOf(t, 2, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
			n, held := l.Nodes[1], 0
			cost := func(locks int) (bytes uint64) {
				for ; held < locks; held += 2000 {
					simtest.HoldNumbered(t, n, prefix, held, held+2000)
				}
				after := namesAfter(t, n, prefix, "", 10)[9]
				for range 10 {
					churn := simtest.HoldNumbered(t, n, prefix+"churn/", 0, 5)
					var before, now runtime.MemStats
					synctest.Wait()
					runtime.ReadMemStats(&before)
					after = namesAfter(t, n, prefix, after, 10)[9]
					synctest.Wait()
					runtime.ReadMemStats(&now)
					bytes += now.TotalAlloc - before.TotalAlloc
					for _, h := range churn {
						require.NoError(t, h.Release(t.Context()))
					}
				}
				return bytes
			}
			few, many := cost(2000), cost(20_000)
			t.Log(prefix, few, many)
			require.Less(t, many, few*5/4, prefix)
		})
	}
}

func TestIndexExpires(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		simtest.HoldNumbered(t, n, "a/", 0, 3)
		simtest.HoldNumbered(t, n, "b/", 0, 2)
		require.Empty(t, indexed(n))
		poll := func(prefix string) {
			for range 4 {
				namesAfter(t, n, prefix, "", 1)
				simtest.Elapse(local.IndexTTL / 2)
			}
		}
		namesAfter(t, n, "a", "", 1)
		tracked := local.ProbeIndexes(probe.Parts(n).Local.State)["a"].Tracked
		poll("a")
		require.True(t, tracked(), "it stays while it is used")
		poll("a/000001")
		require.Equal(t, map[string]int{"a/000001": 1}, indexed(n), "a narrow list keeps no wide index")
		simtest.Elapse(local.IndexTTL)
		require.Empty(t, indexed(n))
		require.False(t, tracked())
	})
}

func TestIndexForgetsFreeNames(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		simtest.HoldNumbered(t, n, "a/", 0, 2*local.ListChunk)
		churn := func(round int) {
			holds := simtest.HoldNumbered(t, n, fmt.Sprint("a/z", round), 0, 1500)
			namesAfter(t, n, "a/", "", 1)
			var callers sync.WaitGroup
			for _, h := range holds {
				callers.Go(func() { assert.NoError(t, h.Release(t.Context())) })
			}
			callers.Wait()
		}
		for round := range testenv.Sized(t, 6, 2) {
			churn(round)
			require.LessOrEqual(t, indexed(n)["a/"], 2*(1500+2*local.ListChunk)+local.IndexSlack, "those that no list passes")
		}
		require.Len(t, namesAfter(t, n, "a/", "", -1), 2*local.ListChunk)
		require.Equal(t, 2*local.ListChunk, indexed(n)["a/"], "those that a list has passed")
	})
}

// The names of a snapshot come through no tracker.
func TestListAfterSnapshot(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[2]
		require.Empty(t, namesAfter(t, n, "a", "", -1))
		var before bytes.Buffer
		fsm := s.Replicas[2].M
		require.NoError(t, fsm.Snapshot()(&before, nil))
		require.NoError(t, fsm.Restore(n.Status().Groups[0].Applied, &before, nil))
		simtest.HoldNumbered(t, nodes[1], "a", 0, 1)
		require.Equal(t, []string{"a000000"}, namesAfter(t, n, "a", "", -1))
	})
}

func TestListDoesNotChaseNewNames(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n, seen := nodes[1], 0
		simtest.HoldNumbered(t, n, "a/", 0, local.ListChunk+1)
		for l, err := range n.List(t.Context(), "a/") {
			require.NoError(t, err)
			seen++
			require.LessOrEqual(t, seen, local.ListChunk+1)
			simtest.HoldNumbered(t, n, "a/z"+l.Name, 0, 1)
		}
	})
}

// measured notes the longest frame that it receives.
type measured struct {
	link.Stream
	longest chan int
}

func (m measured) Receive() ([]byte, error) {
	frame, err := m.Stream.Receive()
	m.longest <- max(<-m.longest, len(frame))
	return frame, err
}

// Large locks come in small parts, even if all are on one page of the table.
func TestLargeLocksComeInParts(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		const locks, readers = 40, 40
		var callers sync.WaitGroup
		for i, found := 0, 0; found < locks; i++ {
			if name := fmt.Sprint("a/", i); lockfsm.PageOf(lockfsm.Hash(name)) == 0 {
				found++
				for range readers {
					callers.Go(func() {
						_, err := l.Nodes[1].Acquire(t.Context(), name, quorumlock.Shared(), quorumlock.Value(strings.Repeat("v", quorumlock.MaxValueLen)))
						assert.NoError(t, err)
					})
				}
			}
		}
		callers.Wait()
		longest := make(chan int, 1)
		longest <- 0
		var o quorumlock.Options
		probe.SetLeaseClock(&o, probe.LeaseClock(s.Options(1)))
		c, err := door.Connect(simtest.Soon(t), o, link.Route{Dial: func(ctx context.Context) (link.Stream, error) {
			stream, err := l.Dial(ctx)
			return measured{stream, longest}, err
		}})
		require.NoError(t, err)
		defer c.Close()
		require.Len(t, namesAfter(t, c, "a/", "", -1), locks)
		shown := 0
		for e, err := range c.Watch(simtest.Soon(t), "a/") {
			require.NoError(t, err)
			if shown += len(e.Locks); e.Kind == quorumlock.EventSynced {
				break
			}
		}
		require.Equal(t, locks, shown)
		frame := <-longest
		longest <- frame
		require.Less(t, frame, 2*protocol.ChunkSize)
	})
}

// stallsOnce is a context whose Err, at one of its calls, takes so long that idle clients of slots are closed.
type stallsOnce struct {
	context.Context
	left *atomic.Int64
}

func (c stallsOnce) Err() error {
	if c.left.Add(-1) == 0 {
		simtest.Elapse(3 * limits.SlotIdleElectionTimeouts * quorumlock.DefaultElectionTimeout)
	}
	return nil
}

// A list stalls at each look at its context in turn, so once after it chose the slot's client and before it asks.
func TestListOutlivesIdleSlotClient(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		h := simtest.HoldNumbered(t, l.Nodes[1], quorumlock.FastPrefix, 0, 1)[0]
		var left atomic.Int64
		for look := int64(1); left.Load() <= 0; look++ {
			left.Store(look)
			locks, err := simtest.ListOf(l.Nodes[2], stallsOnce{context.Background(), &left}, quorumlock.FastPrefix)
			require.NoError(t, err, "look %d", look)
			require.Len(t, locks, 1, "look %d", look)
			require.Equal(t, h.Name(), locks[0].Name)
		}
	})
}

// endsSoon is a context that ends after Err was called so many times.
type endsSoon struct {
	context.Context
	left *int
}

func (c endsSoon) Err() error {
	if *c.left--; *c.left < 0 {
		return context.DeadlineExceeded
	}
	return nil
}

// Lists that have too little time for a scan finish it together, and miss nothing that was taken in between.
func TestInterruptedScanIsResumed(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		for round := range 3 {
			simtest.HoldNumbered(t, nodes[1], "a/", 20*round, 20*(round+1))
			locks, err := simtest.ListOf(nodes[1], endsSoon{quorumlock.AllowStale(t.Context()), new(lockfsm.Pages * 2 / 5)}, "a/")
			if round < 2 {
				require.ErrorIs(t, err, context.DeadlineExceeded)
				continue
			}
			require.NoError(t, err)
			require.Len(t, locks, 60)
		}
	})
}
