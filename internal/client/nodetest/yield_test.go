package client_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// fastCallWhileTheLogStalls returns how long a fast pair takes that begins while the client's renewal is late. The log stalls for
// 0.9 s, as in an election.
func fastCallWhileTheLogStalls(t *testing.T, o quorumlock.Options) (took time.Duration) {
	inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
		slot, owner := c.slotNotOf(c.leader())
		client, _ := c.connect(owner%5+1, o, nil)
		releaseAll(t, holdInEachSlot(t, client))
		simtest.Elapse(3 * time.Second) // it measures its scheduling delay

		c.sim.Pause(owner%5+1, true)
		time.AfterFunc(900*time.Millisecond, c.sim.Heal)
		strict := simtest.InBackground(func() (*quorumlock.Hold, error) { return client.Acquire(simtest.Soon(t), "job") })
		simtest.Elapse(400 * time.Millisecond)
		began := time.Now()
		require.NoError(t, lockWithin(client, simtest.NameInSlot(slot, 0), time.Minute))
		took = time.Since(began)
		require.NoError(t, (<-strict).Err)
	})
	return took
}

func TestElectionDelaysNoFastCall(t *testing.T) {
	require.Zero(t, fastCallWhileTheLogStalls(t, quorumlock.Options{}))
}

func TestFastCallYieldsToALateRenewalInAnOverload(t *testing.T) {
	var o quorumlock.Options
	probe.InstallSchedulingDelay(&o, func() time.Duration { return 20 * time.Millisecond })
	require.Equal(t, 500*time.Millisecond, fastCallWhileTheLogStalls(t, o))
}

// A sentFrames stream counts the frames of one type that the client sends.
type sentFrames struct {
	link.Stream
	kind  byte
	count *atomic.Int32
}

func (s sentFrames) Send(frame []byte) error {
	if frame[0] == s.kind {
		s.count.Add(1)
	}
	return s.Stream.Send(frame)
}

func TestClientOpensOneSlotAtATime(t *testing.T) {
	const trip = 400 * time.Millisecond
	inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
		client, way := c.connect(1, quorumlock.Options{}, nil)
		way.SetFaults(simtest.Slow(trip))
		grantedAt := make([]time.Time, shard.Slots)
		require.NoError(t, callEvery(0, shard.Slots, func(slot int) error {
			_, err := client.Acquire(simtest.Soon(t), simtest.NameInSlot(slot, 0))
			grantedAt[slot] = time.Now()
			return err
		}))
		slices.SortFunc(grantedAt, time.Time.Compare)
		for i := 1; i < len(grantedAt); i++ {
			require.GreaterOrEqual(t, grantedAt[i].Sub(grantedAt[i-1]), trip, "two opens overlapped")
		}
	})
}

func TestSlowLinkGetsNoCopiesOfABatch(t *testing.T) {
	inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
		var entries atomic.Int32
		client, way := c.connect(1, quorumlock.Options{SessionTTL: time.Minute}, func(s link.Stream) link.Stream {
			return sentFrames{s, protocol.FrameEntry, &entries}
		})
		simtest.Acquired(t, client, "first")
		synctest.Wait() // the call may return while the client still handles the rest of its answer
		way.SetReachable()
		way.SetFaults(simtest.Slow(3500 * time.Millisecond))
		entries.Store(0)
		simtest.Acquired(t, client, "second")
		require.LessOrEqual(t, entries.Load(), int32(2), "one copy may precede the first sign of slowness")
	})
}

func TestDroppedSlotClientReturnsItsQuota(t *testing.T) {
	inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
		o := quorumlock.Options{Quotas: []quorumlock.Quota{{Holds: 1}}}
		probe.InstallSchedulingDelay(&o, func() time.Duration { return 20 * time.Millisecond })
		client, way := c.connect(1, o, nil)
		name := simtest.NameInSlot(0, 0)
		require.NoError(t, lockWithin(client, name, time.Second))

		way.SetPaused(true)
		require.ErrorIs(t, lockWithin(client, name, 100*time.Millisecond), context.DeadlineExceeded)
		simtest.Elapse(4 * time.Second) // a renewal is late
		way.Cut()
		way.SetPaused(false)
		simtest.Elapse(time.Minute)
		require.NoError(t, lockWithin(client, name, time.Second))
	})
}

// slowestCallOfAStarvedClient returns the longest of several acquires by a client that waits 400 ms for a processor.
func slowestCallOfAStarvedClient(t *testing.T, clients int) (slowest time.Duration) {
	inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
		for range clients - 1 {
			c.connect(1, quorumlock.Options{}, nil)
		}
		var o quorumlock.Options
		probe.InstallSchedulingDelay(&o, func() time.Duration { return 400 * time.Millisecond })
		client, way := c.connect(1, o, nil)
		simtest.Elapse(3 * time.Second) // it measures its scheduling delay
		way.SetFaults(simtest.Slow(600 * time.Millisecond))
		for range 5 {
			began := time.Now()
			h, err := client.Acquire(t.Context(), "job")
			require.NoError(t, err)
			slowest = max(slowest, time.Since(began))
			require.NoError(t, h.Release(t.Context()))
		}
	})
	return slowest
}

func TestOnlyOneOfManyClientsRests(t *testing.T) {
	require.Less(t, slowestCallOfAStarvedClient(t, 3), 2*time.Second)
	ofMany := slowestCallOfAStarvedClient(t, protocol.CrowdSize)
	require.Greater(t, ofMany, 3*time.Second)
	require.Less(t, ofMany, 20*time.Second)
}

// A client in another region must not take its distance for an overload once its process gets busy.
func TestLongPathDelaysNoAcquireOfAStarvedClient(t *testing.T) {
	const trip = 400 * time.Millisecond
	inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
		var delay atomic.Int64
		var o quorumlock.Options
		probe.InstallSchedulingDelay(&o, func() time.Duration { return time.Duration(delay.Load()) })
		client, way := c.connect(1, o, nil)
		way.SetFaults(simtest.Slow(trip))
		way.Cut() // a new link measures the path anew
		simtest.Elapse(10 * time.Second)
		simtest.Acquired(t, client, "first")
		delay.Store(int64(20 * time.Millisecond))
		simtest.Elapse(3 * time.Second) // it measures its scheduling delay

		earlier := simtest.InBackground(func() (*quorumlock.Hold, error) { return client.Acquire(simtest.Soon(t), "earlier") })
		simtest.Elapse(trip * 3 / 4)
		began := time.Now()
		simtest.Acquired(t, client, "later")
		require.Equal(t, trip, time.Since(began))
		require.NoError(t, (<-earlier).Err)
	})
}

func TestAcquireFailsAtOnceIfARestOutlastsItsDeadline(t *testing.T) {
	inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
		for range protocol.CrowdSize - 1 {
			c.connect(1, quorumlock.Options{}, nil)
		}
		var o quorumlock.Options
		probe.InstallSchedulingDelay(&o, func() time.Duration { return 400 * time.Millisecond })
		client, _ := c.connect(1, o, nil)
		simtest.Elapse(3 * time.Second) // it measures its scheduling delay
		_, err := client.Acquire(t.Context(), "first")
		require.NoError(t, err)

		began := time.Now()
		require.ErrorIs(t, lockWithin(client, "second", 100*time.Millisecond), quorumlock.ErrBusy)
		require.Zero(t, time.Since(began))
	})
}
