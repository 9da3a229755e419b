package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// failoverLimit is how long a client may stay with a silent replica.
const failoverLimit = 4 * quorumlock.DefaultElectionTimeout

// An idleCluster is five replicas over a simulated log, in which each slot has an owner. The owners differ, as they may for a
// while after a failed handover.
type idleCluster struct {
	t      *testing.T
	sim    *simtest.Sim
	links  *simtest.Links
	owners []uint64 // by slot
}

// inIdleCluster runs a test on a log whose proposals and reads take latency.
func inIdleCluster(t *testing.T, latency time.Duration, test func(t *testing.T, c *idleCluster)) {
	synctest.Test(t, func(t *testing.T) {
		s := simtest.NewLog(1, 5)
		s.Latency = latency
		nodes := s.OpenAll(t)
		c := &idleCluster{t: t, sim: s, links: simtest.NewLinks(nodes)}
		t.Cleanup(func() {
			simtest.CloseAll(t, nodes)
			c.links.Serving.Wait()
		})
		simtest.AwaitReady(t, nodes)
		for slot := range shard.Slots {
			c.owners = append(c.owners, uint64(slot%5+1))
			simtest.TakeSlot(t, nodes[c.owners[slot]], slot)
		}
		releaseAll(t, holdInEachSlot(t, nodes[1]))
		synctest.Wait()
		test(t, c)
	})
}

// connect returns a client that begins at one replica, and can reach all. wrap may be nil.
func (c *idleCluster) connect(at uint64, o quorumlock.Options, wrap func(link.Stream) link.Stream) (*quorumlock.Node, *lab.Route) {
	addresses := []uint64{at, at%5 + 1, (at+1)%5 + 1, (at+2)%5 + 1, (at+3)%5 + 1}
	way := c.links.NewRoute(slices.Clone(addresses)...)
	wrapped := func(dial link.Dial) link.Dial {
		return func(ctx context.Context) (link.Stream, error) {
			s, err := dial(ctx)
			if err == nil && wrap != nil {
				s = wrap(s)
			}
			return s, err
		}
	}
	client, err := simtest.ConnectClient(simtest.Soon(c.t), o, link.Route{
		Addresses: func() int { return len(addresses) },
		Dial:      wrapped(way.Dial),
		// Each slot begins at the replica that the client is leaving, which is the worst order.
		NewDialSlot: func() link.Dial { return wrapped(way.NewDial(addresses...)) },
	})
	require.NoError(c.t, err)
	c.t.Cleanup(func() {
		_ = client.Close()
		way.Cut()
	})
	return client, way
}

// slotNotOf returns a slot that none of the given replicas owns, and its owner.
func (c *idleCluster) slotNotOf(replicas ...uint64) (slot int, owner uint64) {
	slot = slices.IndexFunc(c.owners, func(id uint64) bool { return !slices.Contains(replicas, id) })
	return slot, c.owners[slot]
}

// freeze silences a replica, and leaves its connections open.
func (c *idleCluster) freeze(id uint64) {
	c.links.SetPaused(id, true)
	c.sim.Pause(id, true)
	c.sim.Cut(id)
}

func (c *idleCluster) leader() uint64 { return c.links.Node(1).Status().Groups[0].Leader }

// lockWithin acquires and releases a shared lock.
func lockWithin(n *quorumlock.Node, name string, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return n.Do(ctx, name, func(context.Context, fencing.Token) error { return nil }, quorumlock.Shared())
}

// callEvery starts count calls, one every gap, and returns an error if any fails.
func callEvery(gap time.Duration, count int, call func(i int) error) error {
	errs := make([]error, count)
	var all sync.WaitGroup
	for i := range errs {
		all.Go(func() { errs[i] = call(i) })
		simtest.Elapse(gap)
	}
	all.Wait()
	if errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil }); len(errs) > 0 {
		return fmt.Errorf("%d of %d calls failed, the first with: %w", len(errs), count, errs[0])
	}
	return nil
}

func TestLongTTLDoesNotDelayFailover(t *testing.T) {
	for name, call := range map[string]func(*quorumlock.Node) error{
		"strict acquire": func(n *quorumlock.Node) error { return lockWithin(n, "order", time.Minute) },
		"strict read": func(n *quorumlock.Node) error {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			_, err := n.Describe(ctx, "order")
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
				follower := c.leader()%5 + 1
				client, _ := c.connect(follower, quorumlock.Options{SessionTTL: time.Minute}, nil)
				require.NoError(t, call(client))
				c.freeze(follower)
				began := time.Now()
				require.NoError(t, call(client))
				require.LessOrEqual(t, time.Since(began), failoverLimit)
			})
		})
	}
}

func TestIdleClientLeavesADeadOwner(t *testing.T) {
	inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
		leader := c.leader()
		slot, owner := c.slotNotOf(leader)
		client, _ := c.connect(leader, quorumlock.Options{}, nil)
		releaseAll(t, holdInEachSlot(t, client))
		simtest.Elapse(2 * time.Second)
		c.freeze(owner)
		name := simtest.NameInSlot(slot, 0)
		require.NoError(t, lockWithin(c.links.Node(leader), name, time.Minute))
		simtest.Elapse(failoverLimit)
		began := time.Now()
		require.NoError(t, lockWithin(client, name, time.Minute))
		require.Less(t, time.Since(began), quorumlock.DefaultElectionTimeout, "long after the slot has got its new owner")
	})
}

func TestFrozenOwnerCostsNoLockInOtherSlots(t *testing.T) {
	for _, path := range []string{"relayed", "relayed by the frozen owner"} {
		t.Run(path, func(t *testing.T) {
			inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
				at := c.leader()
				_, frozen := c.slotNotOf(at)
				if path == "relayed by the frozen owner" {
					at = frozen
				}
				var holds []*quorumlock.Hold
				for i := range 3 { // their renewals are due at different times
					client, _ := c.connect(at, quorumlock.Options{}, nil)
					for slot := range shard.Slots {
						h, err := client.Acquire(simtest.Soon(t), simtest.NameInSlot(slot, i))
						require.NoError(t, err)
						holds = append(holds, h)
					}
					simtest.Elapse(300 * time.Millisecond)
				}
				c.freeze(frozen)
				simtest.Elapse(12 * quorumlock.DefaultElectionTimeout)
				for _, h := range holds {
					require.Equal(t, c.owners[shard.SlotOf(h.Name())] == frozen, errors.Is(h.Err(), quorumlock.ErrLost), "%s: %v", h.Name(), h.Err())
				}
			})
		})
	}
}

// A replica's port for clients falls silent, so all slots reconnect at once. Their owners stay healthy.
func TestEachSlotGetsPastSilentRelays(t *testing.T) {
	for _, silent := range [][]uint64{{1}, {1, 2}} {
		t.Run(fmt.Sprint(len(silent), " of 5"), func(t *testing.T) {
			inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
				way := c.links.NewRoute(1, 2, 3, 4, 5)
				defer way.Cut()
				var rotations atomic.Int32
				client, err := simtest.ConnectClient(simtest.Soon(t), quorumlock.Options{}, link.Route{
					Addresses: func() int { return 5 },
					Dial:      way.Dial,
					NewDialSlot: func() link.Dial {
						rotations.Add(1)
						return way.NewDial(1, 2, 3, 4, 5)
					},
				})
				require.NoError(t, err)
				defer client.Close()
				holds := holdInEachSlot(t, client)
				for _, id := range silent {
					c.links.SetPaused(id, true)
				}
				simtest.Elapse(12 * quorumlock.DefaultElectionTimeout)
				for _, h := range holds {
					require.NoError(t, h.Err())
				}
				require.EqualValues(t, shard.Slots, rotations.Load())
			})
		})
	}
}

func TestSlowSnapshotIsNoSilence(t *testing.T) {
	withPeerTap(t, func(t *testing.T, l *simtest.Links, _ *peerTap, _ []uint64) {
		var slow atomic.Bool
		var dials atomic.Int32
		c, err := simtest.OpenClient(t.Context(), quorumlock.Options{SessionTTL: time.Minute}, rewriting(func(f []byte) []byte {
			if f[0] == protocol.FrameWelcome {
				dials.Add(1)
			}
			if f[0] == protocol.FrameSnapshot && slow.Load() {
				<-time.After(5 * time.Second) // a large frame on a slow path
			}
			return f
		})(l.Dial))
		require.NoError(t, err)
		defer c.Close()
		h := simtest.Acquired(t, c, "held")
		slow.Store(true)
		l.Way.Cut()
		_, err = c.Acquire(t.Context(), "next")
		require.NoError(t, err)
		require.NoError(t, h.Err())
		require.EqualValues(t, 2, dials.Load())
	})
}

func TestPathThatSlowsForAllReplicasIsNoSilence(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		c := client()
		h, linked := simtest.Acquired(t, c, "held"), c.Status().Link
		simtest.Elapse(quorumlock.DefaultElectionTimeout * 19 / 10) // just before a poll
		l.Way.SetFaults(simtest.Slow(1600 * time.Millisecond))
		for range 3 {
			require.NoError(t, h.Validate(simtest.Soon(t)))
			require.Equal(t, linked, c.Status().Link)
		}
	})
}
