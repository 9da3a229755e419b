package clustertest

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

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
			synctest.Test(t, func(t *testing.T) { returnCostsNoSession(t, c.snapshots) })
		})
	}
}

func returnCostsNoSession(t *testing.T, snapshots uint64) {
	const count, size, held = 10_000, 300, 20
	c := testcluster.New(t, testcluster.Members(3), testcluster.SnapshotEvery(snapshots)).Up()
	ctx := testenv.Within(t, testenv.Patience)
	behind := c.FollowerIDs()[0]
	c.StopReplicas(behind)
	leader := c.LeaderID()
	var holds []*quorumlock.Hold
	for _, id := range c.IDs() {
		for i := range held {
			h, err := c.Replica(id).Acquire(ctx, fmt.Sprint("held by ", id, ": ", i))
			require.NoError(t, err)
			holds = append(holds, h)
		}
	}
	filler := append(wire.AppendEntry(nil, &wire.Entry{}), make([]byte, size)...) // malformed: no effect
	var filling sync.WaitGroup
	for k := range 100 {
		filling.Go(func() {
			for i := k; i < count; i += 100 {
				if err := testenv.ProposeAgain(ctx, probe.Engine(c.Replica(leader).Node, 0), string(filler)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	filling.Wait()
	goal := c.Replica(leader).Status().Groups[0].Applied
	c.Replica(behind).Host.SetBandwidth(1 << 20)                                     // or it would catch up in no time
	c.Each(func(n *testcluster.Node) { n.Host.SetRoundTrip(20 * time.Millisecond) }) // which paces the load
	c.Replica(behind).Start()
	for i := 0; c.Replica(behind).Status().Groups[0].Applied < goal; i++ { // the load goes on
		h, err := c.Replica(leader).Acquire(ctx, fmt.Sprint("load ", i))
		require.NoError(t, err)
		require.NoError(t, h.Release(ctx))
	}
	require.NoError(t, c.Replica(behind).Ready(ctx))
	for _, h := range holds {
		require.NoError(t, h.Err())
		require.NoError(t, h.Release(ctx))
	}
}
