package clustertest

import (
	"context"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func fourGroups(o *quorumlock.Options) { o.Groups = 4 }

// takeAll takes so many names, from all nodes in turn.
func takeAll(c *testcluster.Cluster, ctx context.Context, prefix string, names int) map[string]*quorumlock.Hold {
	c.T.Helper()
	ids := c.IDs()
	var mu sync.Mutex
	held := make(map[string]*quorumlock.Hold)
	var wg sync.WaitGroup
	for i := range names {
		wg.Go(func() {
			name := fmt.Sprintf("%s%03d", prefix, i)
			h, err := c.Replica(ids[i%len(ids)]).Acquire(ctx, name)
			if err != nil {
				c.T.Errorf("%s: %v", name, err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			held[name] = h
		})
	}
	wg.Wait()
	return held
}

// Four groups on the real engine: calls on all names, one that leads dies and comes
// back, those who were down are brought up by a snapshot of each group, and after a
// restart of all everything goes on, with tokens that grow.
func TestGroupsReal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5), simtest.Brisk, fourGroups, testcluster.SnapshotEvery(60)).Up()
		ctx := testenv.Within(t, testenv.Patience)

		held := takeAll(c, ctx, "job/", 40)
		names := slices.Sorted(maps.Keys(held))
		infos, err := simtest.ListOf(c.Replica(2).Node, ctx, "job/")
		require.NoError(t, err)
		require.Len(t, infos, 40)
		for i, info := range infos {
			require.Equal(t, names[i], info.Name)
			require.Equal(t, held[info.Name].Token(), info.Holders[0].Token)
		}

		// A leader of some group dies. Its holds are freed when it comes back.
		var dead uint64
		testenv.Eventually(t, "the last group has a leader", func() bool {
			dead = c.Replica(1).Status().Groups[3].Leader
			return dead != 0
		})
		c.StopReplicas(dead)
		var others errgroup.Group
		for _, id := range c.IDs() {
			others.Go(func() error {
				for i := range 100 { // enough for snapshots of each group
					if err := c.Replica(id).Do(ctx, fmt.Sprintf("other/%d/%d", id, i), func(context.Context, fencing.Token) error { return nil }); err != nil {
						return err
					}
				}
				return nil
			})
		}
		require.NoError(t, others.Wait())
		c.StartReplicas(dead)
		for name, h := range held {
			if h.Session().ID().Replica != dead {
				require.NoError(t, h.Validate(ctx))
				continue
			}
			require.ErrorIs(t, h.Err(), quorumlock.ErrClosed)
			next, err := c.Replica(dead).TryAcquire(ctx, name)
			require.NoError(t, err)
			require.Greater(t, next.Token(), h.Token())
			held[name] = next
		}
		testenv.Eventually(t, "a snapshot of each group", func() bool { // one that the replica makes itself is written later
			files, err := filepath.Glob(filepath.Join(c.Replica(dead).Options.Dir, "engine", "*", "*", "*", "*", "*", "*.gbsnap"))
			require.NoError(t, err)
			snapshots := make(map[string]bool) // by the directory of the group
			for _, f := range files {
				snapshots[filepath.Dir(filepath.Dir(f))] = true
			}
			return len(snapshots) == 4
		})

		all, err := c.Replica(3).AcquireAll(ctx, []string{"set/1", "set/2", "set/3", "set/4", "set/5", "set/6"})
		require.NoError(t, err)
		_, err = c.Replica(4).TryAcquireAll(ctx, []string{"set/6", "set/7"})
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		require.NoError(t, all.Release(ctx))
		testenv.Eventually(t, "5 leads all", func() bool {
			c.Replica(2).Transfer(ctx, 5) // again, if an election has taken a group from it
			return !slices.ContainsFunc(c.Replica(1).Status().Groups, func(g quorumlock.GroupStatus) bool { return g.Leader != 5 })
		})

		ids := c.IDs()
		c.StopReplicas(ids...)
		c.StartReplicas(ids...)
		for name, h := range held {
			next, err := c.Replica(1).Acquire(ctx, name)
			require.NoError(t, err)
			require.Greater(t, next.Token(), h.Token())
			require.NoError(t, next.Release(ctx))
		}
		simtest.GoesOn(t, c.ByID())
		simtest.Settled(t, c.ByID())
	})
}

// What an idle group costs: no goroutine, and little memory.
func TestIdleGroupsCostLittle(t *testing.T) {
	testenv.SkipSlow(t)
	if testenv.Race {
		t.Skip("the race detector takes memory of its own")
	}
	type cost struct{ heap, goroutines int }
	measure := func(groups, goroutineLimit int) (got cost) {
		synctest.Test(t, func(t *testing.T) {
			c := testcluster.New(t, testcluster.Members(5), simtest.Lasting, func(o *quorumlock.Options) { o.Groups = groups }).Up()
			for i, id := range c.IDs() { // so that the connections are the same: a leader talks to all others
				if i < groups {
					c.Replica(id).Transfer(t.Context(), id, i)
				}
				require.NoError(t, c.Replica(id).Do(t.Context(), "job", func(context.Context, fencing.Token) error { return nil }))
			}
			simtest.Settled(t, c.ByID())
			got.goroutines = runtime.NumGoroutine()
			testenv.Eventually(t, "the goroutines of the start have ended, and no group keeps one", func() bool {
				before := got.goroutines
				got.goroutines = runtime.NumGoroutine()
				return got.goroutines == before && got.goroutines < goroutineLimit
			})
			got.heap = testenv.HeapInUse()
		})
		return got
	}
	measure(1, math.MaxInt) // what is made once
	few := measure(5, math.MaxInt)
	many := measure(20, few.goroutines+15*5/2) // none for each of 75 more
	each := (many.heap - few.heap) / (15 * 5)
	t.Logf("5 groups: %+v; 20 groups: %+v; an idle group: %d bytes", few, many, each)
	require.Less(t, each, 3<<18)
}
