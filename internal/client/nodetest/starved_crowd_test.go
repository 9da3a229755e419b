package client_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// slotTimeoutAmong returns how long one of several clients waits for a slot in which it has no lock. Its renewals are on time.
func slotTimeoutAmong(t *testing.T, clients int, schedulingDelay time.Duration) (timeout time.Duration) {
	inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
		for range clients - 1 {
			c.connect(1, quorumlock.Options{}, nil)
		}
		var o quorumlock.Options
		probe.InstallSchedulingDelay(&o, func() time.Duration { return schedulingDelay })
		armed, lost, sent := new(atomic.Bool), make(chan time.Time, 1), make(chan time.Time)
		client, _ := c.connect(1, o, func(s link.Stream) link.Stream { return slotStall{s, armed, lost, sent} })
		require.NoError(t, lockWithin(client, "fast/job", time.Second))
		simtest.Elapse(quorumlock.DefaultSessionTTL)

		armed.Store(true)
		acquired := simtest.InBackground(func() (*quorumlock.Hold, error) { return client.Acquire(t.Context(), "fast/job") })
		began := <-lost
		timeout = (<-sent).Sub(began)
		require.NoError(t, (<-acquired).Err)
	})
	return timeout
}

// The owner is overloaded before the relays are. The handshakes of all their clients would keep it so.
func TestStarvedCrowdWaitsLongerForASlot(t *testing.T) {
	const election, starved = quorumlock.DefaultElectionTimeout, 20 * time.Millisecond
	require.Less(t, slotTimeoutAmong(t, 3, starved), 3*election)
	require.Less(t, slotTimeoutAmong(t, protocol.CrowdSize, 0), 3*election)
	require.InDelta(t, 6*election, slotTimeoutAmong(t, protocol.CrowdSize, starved), float64(election))
}

// Such replicas scan for expired leases less often. The shortest TTL leaves the least time for that.
func TestStarvedReplicasFreeTheLockOfASilentClientWithinItsTTL(t *testing.T) {
	const ttl = 5 * quorumlock.DefaultElectionTimeout
	starve := func(o *quorumlock.Options, _ func() time.Duration) {
		probe.InstallSchedulingDelay(o, func() time.Duration { return 400 * time.Millisecond })
	}
	simtest.RunWith(t, starve, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		simtest.AwaitReady(t, nodes)
		c := &idleCluster{t: t, links: simtest.NewLinks(nodes)}
		var kept []*quorumlock.Hold
		for i := range protocol.CrowdSize {
			client, _ := c.connect(1, quorumlock.Options{}, nil)
			kept = append(kept, simtest.Acquired(t, client, fmt.Sprint("kept", i)), simtest.Acquired(t, client, simtest.NameInSlot(0, i)))
		}
		for _, name := range []string{"job", simtest.NameInSlot(0, protocol.CrowdSize)} {
			holder, way := c.connect(2, quorumlock.Options{SessionTTL: ttl}, nil)
			h := simtest.Acquired(t, holder, name)
			way.SetPaused(true)
			began := time.Now()
			_, err := nodes[3].Acquire(t.Context(), name)
			require.NoError(t, err)
			require.Error(t, h.Err())
			require.Less(t, time.Since(began), ttl)
			way.SetPaused(false)
		}
		for _, h := range kept {
			require.NoError(t, h.Err())
		}
	})
}
