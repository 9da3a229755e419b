package discovery_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
)

// The owner of the fast tier has time to space out the reconnects of its clients. Its successor stops too, and has none.
func TestHurriedVoterNeedNotWaitForASlowRetirement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(5)).Up()
		time.Sleep(10 * time.Second)
		all := d.Running()
		var holds []*quorumlock.Hold
		for i := range 250 {
			var dials atomic.Int64
			dial := func(context.Context) (link.Stream, error) {
				target := all[(i+int(dials.Add(1)))%len(all)]
				return simtest.DialRemote(context.Background(), target.Node, &link.Caller{Host: "remote", MaxClients: 1000}, new(sync.WaitGroup))
			}
			client, err := connectRemote(t, quorumlock.Options{}, link.Route{Dial: dial, Addresses: func() int { return len(all) }})
			require.NoError(t, err)
			for slot := range shard.Slots {
				holds = append(holds, simtest.Acquired(t, client, simtest.NameInSlot(slot, i)))
			}
		}
		ownerAmong := func(nodes []*testcluster.Node) *testcluster.Node {
			i := slices.IndexFunc(nodes, func(n *testcluster.Node) bool { return slotsOwnedBy(n) > 0 })
			require.NotEqual(t, -1, i)
			return nodes[i]
		}
		owner := ownerAmong(all)
		var stopping sync.WaitGroup
		defer stopping.Wait()
		stopping.Go(func() { d.Terminate(owner) })
		time.Sleep(100 * time.Millisecond)

		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		require.NoError(t, ownerAmong(d.Except(owner)).Shutdown(ctx))
		require.Positive(t, simtest.LeastRemaining(holds, 4*time.Second))
	})
}
