package clustertest

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A replica that comes back behind, be it by the log or by a snapshot, costs nobody a session
// or a lock.
func TestReturnCostsNoSession(t *testing.T) {
	for _, c := range []struct {
		name      string
		snapshots uint64 // entries between two
	}{{"log", 100_000}, {"snapshot", 2000}} {
		t.Run(c.name, func(t *testing.T) {
			testenv.SkipSlow(t)
			returnCostsNoSession(t, c.snapshots)
		})
	}
}

func returnCostsNoSession(t *testing.T, snapshots uint64) {
	const count, size, held = 10_000, 300, 20
	c := testcluster.OpenAt(t, testenv.FreeAddresses(t, 3), testcluster.SnapshotEvery(snapshots))
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	behind := c.Followers()[0]
	c.CloseNodes(behind)
	leader := c.Leader()
	var holds []*quorumlock.Hold
	for _, id := range c.IDs() {
		for i := range held {
			h, err := c.Node(id).Acquire(ctx, fmt.Sprint("held by ", id, ": ", i))
			require.NoError(t, err)
			holds = append(holds, h)
		}
	}
	filler := append(wire.AppendEntry(nil, &wire.Entry{}), make([]byte, size)...) // malformed: no effect
	var filling sync.WaitGroup
	for k := range 100 {
		filling.Go(func() {
			for i := k; i < count; i += 100 {
				if err := testenv.ProposeAgain(ctx, probe.Engine(c.Node(leader), 0), string(filler)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	filling.Wait()
	goal := c.Node(leader).Status().Groups[0].Applied
	c.OpenNodes(behind)
	for i := 0; c.Node(behind).Status().Groups[0].Applied < goal; i++ { // the load goes on
		h, err := c.Node(leader).Acquire(ctx, fmt.Sprint("load ", i))
		require.NoError(t, err)
		require.NoError(t, h.Release(ctx))
	}
	for _, h := range holds {
		require.NoError(t, h.Err())
		require.NoError(t, h.Release(ctx))
	}
}
