package quorumlock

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

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testenv"
)

func fourGroups(o *Options) { o.Groups = 4 }

// takeAll takes so many names, from all nodes in turn.
func (c *cluster) takeAll(ctx context.Context, prefix string, names int) map[string]*Hold {
	c.t.Helper()
	ids := c.ids()
	var mu sync.Mutex
	held := make(map[string]*Hold)
	var wg sync.WaitGroup
	for i := range names {
		wg.Go(func() {
			name := fmt.Sprintf("%s%03d", prefix, i)
			h, err := c.node(ids[i%len(ids)]).Acquire(ctx, name)
			if err != nil {
				c.t.Errorf("%s: %v", name, err)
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
	c := newCluster(t, brisk, fourGroups, snapshotEvery(60))
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()

	held := c.takeAll(ctx, "job/", 40)
	names := slices.Sorted(maps.Keys(held))
	infos, err := listOf(c.node(2), ctx, "job/")
	require.NoError(t, err)
	require.Len(t, infos, 40)
	for i, info := range infos {
		require.Equal(t, names[i], info.Name)
		require.Equal(t, held[info.Name].Token(), info.Holders[0].Token)
	}

	// A leader of some group dies. Its holds are freed when it comes back.
	var dead uint64
	eventually(t, "the last group has a leader", func() bool {
		dead = c.node(1).Status().Groups[3].Leader
		return dead != 0
	})
	c.closeNodes(dead)
	var others errgroup.Group
	for _, id := range c.ids() {
		others.Go(func() error {
			for i := range 100 { // enough for snapshots of each group
				if err := c.node(id).Do(ctx, fmt.Sprintf("other/%d/%d", id, i), func(context.Context, fencing.Token) error { return nil }); err != nil {
					return err
				}
			}
			return nil
		})
	}
	require.NoError(t, others.Wait())
	c.openNodes(dead)
	for name, h := range held {
		if h.Session().ID().Replica != dead {
			require.NoError(t, h.Validate(ctx))
			continue
		}
		require.ErrorIs(t, h.Err(), ErrClosed)
		next, err := c.node(dead).TryAcquire(ctx, name)
		require.NoError(t, err)
		require.Greater(t, next.Token(), h.Token())
		held[name] = next
	}
	eventually(t, "a snapshot of each group", func() bool { // one that the replica makes itself is written later
		files, err := filepath.Glob(filepath.Join(c.options[dead].Dir, "engine", "*", "*", "*", "*", "*", "*.gbsnap"))
		require.NoError(t, err)
		snapshots := make(map[string]bool) // by the directory of the group
		for _, f := range files {
			snapshots[filepath.Dir(filepath.Dir(f))] = true
		}
		return len(snapshots) == 4
	})

	all, err := c.node(3).AcquireAll(ctx, []string{"set/1", "set/2", "set/3", "set/4", "set/5", "set/6"})
	require.NoError(t, err)
	_, err = c.node(4).TryAcquireAll(ctx, []string{"set/6", "set/7"})
	require.ErrorIs(t, err, ErrHeld)
	require.NoError(t, all.Release(ctx))
	eventually(t, "5 leads all", func() bool {
		c.lead(ctx, 2, 5) // again, if an election has taken a group from it
		return !slices.ContainsFunc(c.node(1).Status().Groups, func(g GroupStatus) bool { return g.Leader != 5 })
	})

	ids := c.ids()
	c.closeNodes(ids...)
	c.openNodes(ids...)
	for name, h := range held {
		next, err := c.node(1).Acquire(ctx, name)
		require.NoError(t, err)
		require.Greater(t, next.Token(), h.Token())
		require.NoError(t, next.Release(ctx))
	}
	goesOn(t, c.nodes)
	settled(t, c.nodes)
}

// What an idle group costs: no goroutine, and little memory.
func TestIdleGroupsCostLittle(t *testing.T) {
	skipSlow(t)
	if testenv.Race {
		t.Skip("the race detector takes memory of its own")
	}
	type cost struct{ heap, goroutines int }
	measure := func(groups, goroutineLimit int) (got cost) {
		c := newCluster(t, lasting, func(o *Options) { o.Groups = groups })
		for i, id := range c.ids() { // so that the connections are the same: a leader talks to all others
			if i < groups {
				c.lead(t.Context(), id, id, i)
			}
			require.NoError(t, c.node(id).Do(t.Context(), "job", func(context.Context, fencing.Token) error { return nil }))
		}
		settled(t, c.nodes)
		got.goroutines = runtime.NumGoroutine()
		eventually(t, "the goroutines of the start have ended, and no group keeps one", func() bool {
			before := got.goroutines
			got.goroutines = runtime.NumGoroutine()
			return got.goroutines == before && got.goroutines < goroutineLimit
		})
		got.heap = testenv.HeapInUse()
		c.closeNodes(c.ids()...)
		return got
	}
	measure(1, math.MaxInt) // what is made once
	few := measure(5, math.MaxInt)
	many := measure(20, few.goroutines+15*5/2) // none for each of 75 more
	each := (many.heap - few.heap) / (15 * 5)
	t.Logf("5 groups: %+v; 20 groups: %+v; an idle group: %d bytes", few, many, each)
	require.Less(t, each, 3<<18)
}
