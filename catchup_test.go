package quorumlock

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/wire"
)

// A replica that comes back behind, be it by the log or by a snapshot, costs nobody a session
// or a lock.
func TestReturnCostsNoSession(t *testing.T) {
	for _, c := range []struct {
		name      string
		snapshots uint64 // entries between two
	}{{"log", 100_000}, {"snapshot", 2000}} {
		t.Run(c.name, func(t *testing.T) {
			skipSlow(t)
			returnCostsNoSession(t, c.snapshots)
		})
	}
}

func returnCostsNoSession(t *testing.T, snapshots uint64) {
	const count, size, held = 10_000, 300, 20
	c := newClusterAt(t, freeAddresses(t, 3), snapshotEvery(snapshots))
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	behind := c.followers()[0]
	c.closeNodes(behind)
	leader := c.leader()
	var holds []*Hold
	for _, id := range c.ids() {
		for i := range held {
			h, err := c.node(id).Acquire(ctx, fmt.Sprint("held by ", id, ": ", i))
			require.NoError(t, err)
			holds = append(holds, h)
		}
	}
	filler := append(wire.AppendEntry(nil, &wire.Entry{}), make([]byte, size)...) // malformed: no effect
	var filling sync.WaitGroup
	for k := range 100 {
		filling.Go(func() {
			for i := k; i < count; i += 100 {
				if err := proposeAgain(ctx, XEngine(c.node(leader), 0), string(filler)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	filling.Wait()
	goal := c.node(leader).Status().Groups[0].Applied
	c.openNodes(behind)
	for i := 0; c.node(behind).Status().Groups[0].Applied < goal; i++ { // the load goes on
		h, err := c.node(leader).Acquire(ctx, fmt.Sprint("load ", i))
		require.NoError(t, err)
		require.NoError(t, h.Release(ctx))
	}
	for _, h := range holds {
		require.NoError(t, h.Err())
		require.NoError(t, h.Release(ctx))
	}
}
