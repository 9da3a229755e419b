package client_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

func TestRenewalRoundTakesOneFramePerConnection(t *testing.T) {
	withPeerTap(t, func(t *testing.T, l *simtest.Links, tap *peerTap, _ []uint64) {
		const clients, otherOwners, span = 3, 4, 4 * quorumlock.DefaultElectionTimeout
		const maxRounds = 7 // the owners' leases need one every 0.7 election timeouts at most
		var received atomic.Int32
		var all []*simtest.WatchedClient
		for range clients {
			c := simtest.WatchClient(t, l, rewriting(func(frame []byte) []byte {
				if protocol.IsStreamsFrame(frame) {
					received.Add(1)
				}
				return frame
			}), 1)
			defer c.Close()
			all = append(all, c)
		}
		var holds []*quorumlock.Hold
		for slot := range shard.Slots {
			for i, c := range all {
				holds = append(holds, simtest.Acquired(t, c.Node, simtest.NameInSlot(slot, i)))
				simtest.Elapse(time.Millisecond)
			}
			simtest.Elapse(quorumlock.DefaultElectionTimeout / shard.Slots)
		}
		simtest.Elapse(span / 2)
		for _, counter := range []*atomic.Int32{&received, &tap.frames, &all[0].ToSlots} {
			counter.Store(0)
		}
		require.Greater(t, simtest.LeastRemaining(holds, span), quorumlock.DefaultElectionTimeout)
		require.LessOrEqual(t, int(all[0].ToSlots.Load()), maxRounds, "from a client")
		require.LessOrEqual(t, int(tap.frames.Load()), maxRounds*otherOwners, "to the owners")
		require.LessOrEqual(t, int(received.Load()), maxRounds*clients, "to the clients")
	})
}

func TestBundledRenewalCountsFromItsSending(t *testing.T) {
	for phase := range time.Duration(4) { // of the owner's renewals, since only a full lease reaches the bound
		withPeerTap(t, func(t *testing.T, l *simtest.Links, _ *peerTap, order []uint64) {
			c := simtest.WatchClient(t, l, nil, order[4])
			defer c.Close()
			simtest.Acquired(t, l.Node(order[0]), simtest.NameInSlot(0, 1))
			simtest.Elapse(phase * 300 * time.Millisecond)
			h := simtest.Acquired(t, c.Node, simtest.NameInSlot(0, 0))
			const delay = 500 * time.Millisecond
			c.Way.SetFaults(simtest.Slow(delay))
			simtest.Elapse(delay)
			for range 40 {
				simtest.Elapse(50 * time.Millisecond)
				require.NoError(t, h.Err())
				require.LessOrEqual(t, h.Remaining(), session.DiscountDrift(quorumlock.DefaultElectionTimeout*7/2)-delay, "the owner's full lease, less the delay")
			}
		})
	}
}
