package client_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// mixedName is strict for a third of the numbers.
func mixedName(i int) string { return fmt.Sprint([]string{"", "fast/", "fast/"}[i%3], "order/", i) }

// warmClient returns a client that has measured a short round trip in each slot and in the strict tier.
func (c *idleCluster) warmClient(at uint64) (*quorumlock.Node, *lab.Route) {
	client, way := c.connect(at, quorumlock.Options{}, nil)
	releaseAll(c.t, holdInEachSlot(c.t, client))
	require.NoError(c.t, lockWithin(client, "start", time.Second))
	return client, way
}

func TestDeadSlotBlocksNoOtherSlot(t *testing.T) {
	inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
		dead, frozen := c.slotNotOf(c.leader())
		first, owner := c.slotNotOf(frozen)
		second, _ := c.slotNotOf(frozen, owner)
		client, _ := c.warmClient(frozen)
		c.freeze(frozen)
		require.NoError(t, callEvery(0, 2, func(i int) error {
			_, err := client.Acquire(simtest.Soon(t), simtest.NameInSlot([]int{first, second}[i], 0), quorumlock.Shared())
			return err
		}))
		require.NoError(t, callEvery(100*time.Millisecond, 2, func(i int) error {
			if i == 0 {
				return lockWithin(client, simtest.NameInSlot(dead, 0), time.Minute)
			}
			return lockWithin(client, simtest.NameInSlot(first, 0), 200*time.Millisecond)
		}))
	})
}

func TestLongerPathIsNoOverload(t *testing.T) {
	inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
		client, way := c.warmClient(1)
		way.SetFaults(lab.Faults{Delay: [2]time.Duration{30 * time.Millisecond, 30 * time.Millisecond}})
		require.NoError(t, callEvery(20*time.Millisecond, 250, func(i int) error { return lockWithin(client, mixedName(i), 500*time.Millisecond) }))
	})
}

// The calls that have waited for the end of the stall say nothing of how long the next ones take.
func TestShortStallIsNoOverload(t *testing.T) {
	for _, stalls := range []struct {
		count, calls int
		latency      time.Duration
	}{{1, 6, 60 * time.Millisecond}, {3, 2, time.Millisecond}} {
		t.Run(fmt.Sprint(stalls.count, " in a row"), func(t *testing.T) {
			inIdleCluster(t, stalls.latency, func(t *testing.T, c *idleCluster) {
				client, way := c.warmClient(1)
				way.SetFaults(simtest.Slow(5 * time.Millisecond))
				for range stalls.count {
					way.SetPaused(true)
					time.AfterFunc(800*time.Millisecond, func() { way.SetPaused(false) })
					require.NoError(t, callEvery(time.Millisecond, stalls.calls, func(i int) error {
						_, err := client.Acquire(simtest.Soon(t), mixedName(i), quorumlock.Shared())
						return err
					}))
				}
				require.NoError(t, callEvery(5*time.Millisecond, 30, func(i int) error { return lockWithin(client, mixedName(i), 500*time.Millisecond) }))
			})
		})
	}
}

// The client's link to a slot gets past the frozen replica before its main link does.
func TestFrozenMainLinkBlocksNoSlotThatHasLeftIt(t *testing.T) {
	inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
		_, frozen := c.slotNotOf(c.leader())
		slot, _ := c.slotNotOf(frozen)
		client, way := c.warmClient(frozen)
		way.SetReachable(frozen) // only for the main link
		c.freeze(frozen)
		simtest.Acquired(t, client, simtest.NameInSlot(slot, 0))
		simtest.Elapse(2 * time.Second) // a renewal is late
		require.NoError(t, lockWithin(client, simtest.NameInSlot(slot, 1), 200*time.Millisecond))
	})
}
