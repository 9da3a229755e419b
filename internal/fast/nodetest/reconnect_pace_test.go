package fast_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// withCrowdAtTheOwner runs a test in which the given number of clients are linked to the owner, and hold a lock in each slot. Their next
// dial leads to the owner again, as it may behind a load balancer.
func withCrowdAtTheOwner(t *testing.T, clients int, test func(t *testing.T, owner *quorumlock.Node)) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		order := simtest.SlotOrder(l.Node(1))
		var holds []*quorumlock.Hold
		for i := range clients {
			client := simtest.WatchClient(t, l, nil, order[0], order[0], order[1])
			defer client.Close()
			for slot := range shard.Slots {
				holds = append(holds, simtest.Acquired(t, client.Node, simtest.NameInSlot(slot, i)))
			}
		}
		test(t, l.Node(order[0]))
		require.Positive(t, simtest.LeastRemaining(holds, quorumlock.DefaultSessionTTL/2))
	})
}

// Simulated handshakes take no time, so the test counts them. Real ones would outlast the leases if they all came at once.
func TestShutdownSpacesOutTheReconnects(t *testing.T) {
	withCrowdAtTheOwner(t, 100, func(t *testing.T, owner *quorumlock.Node) {
		stopped := make(chan error, 1)
		go func() { stopped <- owner.Shutdown(simtest.Soon(t)) }()
		slots, links := shard.Slots, owner.Stats().Links
		for len(stopped) == 0 {
			simtest.Elapse(50 * time.Millisecond)
			now := owner.Stats()
			assert.LessOrEqual(t, slots-now.SlotsOwned, 4)
			assert.LessOrEqual(t, links-now.Links, 30)
			slots, links = now.SlotsOwned, now.Links
		}
		require.NoError(t, <-stopped)
	})
}

func TestSpacingLeavesHalfOfAShutdownsTime(t *testing.T) {
	withCrowdAtTheOwner(t, 100, func(t *testing.T, owner *quorumlock.Node) {
		const limit = 200 * time.Millisecond
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		require.NoError(t, owner.Shutdown(ctx))
		require.NoError(t, ctx.Err())
	})
}

func TestCancelLeavesTimeForTheSlotsThatWait(t *testing.T) {
	withCrowdAtTheOwner(t, 250, func(t *testing.T, owner *quorumlock.Node) {
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(550*time.Millisecond, cancel) // just after the time that any Shutdown gets
		require.NoError(t, owner.Shutdown(ctx))
		require.Error(t, ctx.Err(), "the slots were still waiting")
	})
}

// A load balancer with session affinity sends a client back for as long as the replica takes connections.
func TestStoppingReplicaAdmitsAClientThatHasNoOtherWay(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		relay := simtest.SlotOrder(l.Node(1))[1]
		client := simtest.WatchClient(t, l, nil, relay)
		defer client.Close()
		holds := []*quorumlock.Hold{simtest.Acquired(t, client.Node, "job"), simtest.Acquired(t, client.Node, "fast/job")}
		probe.Parts(l.Node(relay)).Server.SendFastClientsAway(t.Context())
		require.Positive(t, simtest.LeastRemaining(holds, 2*quorumlock.DefaultSessionTTL))
	})
}
