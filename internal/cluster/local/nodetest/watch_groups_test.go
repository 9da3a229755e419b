package local_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// Who watches sees every group, whole before it is told that it is, and the changes of
// each name in their order.
func TestWatchOverGroups(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		n := nodes[1]
		var names []string
		for g := range 3 {
			names = append(names, simtest.NameIn(n, g, "before"), simtest.NameIn(n, g, "after"))
		}
		for i := 0; i < len(names); i += 2 {
			_, err := n.Acquire(ctx, names[i])
			require.NoError(t, err)
		}
		tokens := make(map[string]uint64)
		kinds := make(map[string][]quorumlock.EventKind)
		watching, stop := context.WithCancel(ctx)
		synced := make(chan struct{})
		var wg sync.WaitGroup
		wg.Go(func() {
			for e, err := range nodes[2].Watch(watching, "") {
				if err != nil {
					require.ErrorIs(t, err, context.Canceled)
					return
				}
				switch e.Kind {
				case quorumlock.EventSnapshot:
					for _, l := range e.Locks {
						tokens[l.Name] = uint64(l.Holders[0].Token)
					}
				case quorumlock.EventSynced:
					require.Len(t, tokens, 3)
					close(synced)
				default:
					kinds[e.Name] = append(kinds[e.Name], e.Kind)
				}
			}
		})
		<-synced
		for range 20 {
			for i := 1; i < len(names); i += 2 {
				h, err := n.Acquire(ctx, names[i])
				require.NoError(t, err)
				require.NoError(t, h.Release(ctx))
			}
		}
		time.Sleep(local.WatchBatchInterval) // of a stream of changes, the last ones are told after a while
		synctest.Wait()
		stop()
		wg.Wait()
		for i := 1; i < len(names); i += 2 {
			require.Len(t, kinds[names[i]], 40)
			for k, kind := range kinds[names[i]] {
				require.Equal(t, []quorumlock.EventKind{quorumlock.EventGranted, quorumlock.EventReleased}[k%2], kind)
			}
		}
		for group := range 3 {
			require.Zero(t, local.ProbeWatching(probe.Parts(nodes[2]).Local.State, group), "nothing is kept when nobody watches")
		}
	})
}

// A reader that falls behind in one group is told, and is shown all groups again.
func TestWatchOverGroupsMissed(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		n := nodes[1]
		room := local.ProbeKeptChanges(probe.Parts(n).Local.State, 1)
		require.EqualValues(t, 10*local.SegmentSize, room)
		name := simtest.NameIn(n, 0, "held")
		_, err := n.Acquire(ctx, name)
		require.NoError(t, err)
		var wg sync.WaitGroup
		var kinds []quorumlock.EventKind
		missing := make(chan struct{})
		wg.Go(func() {
			for e, err := range n.Watch(ctx, "held") {
				require.NoError(t, err)
				kinds = append(kinds, e.Kind)
				if len(kinds) == 2 {
					missing <- struct{}{}
					<-missing
				}
				if len(kinds) == 5 {
					return
				}
			}
		})
		<-missing
		other := simtest.NameIn(n, 1, "held briefly")
		for range room/2 + 2*local.SegmentSize {
			require.NoError(t, n.Do(ctx, other, func(context.Context, fencing.Token) error { return nil }))
		}
		missing <- struct{}{}
		wg.Wait()
		require.Equal(t, []quorumlock.EventKind{quorumlock.EventSnapshot, quorumlock.EventSynced, quorumlock.EventMissed, quorumlock.EventSnapshot, quorumlock.EventSynced}, kinds)
	})
}
