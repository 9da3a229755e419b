package client_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

func TestOverloadedClientTakesTurns(t *testing.T) {
	const trip = 400 * time.Millisecond
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		var o quorumlock.Options
		probe.InstallSchedulingDelay(&o, func() time.Duration { return 20 * time.Millisecond })
		c, err := simtest.OpenClient(simtest.Soon(t), o, l.Dial)
		require.NoError(t, err)
		defer c.Close()
		c.Stats() // which starts the counting
		releaseAll(t, append(holdInEachSlot(t, c), simtest.Acquired(t, c, "first")))
		l.Way.SetFaults(simtest.Slow(trip))
		kept, err := c.Acquire(simtest.Soon(t), "kept")
		require.NoError(t, err)
		for _, name := range []string{"second", simtest.NameInSlot(0, 0), simtest.NameInSlot(1, 0), simtest.NameInSlot(2, 0)} {
			require.NoError(t, simtest.Acquired(t, c, name).Release(simtest.Soon(t))) // two round trips in its lane
		}
		simtest.Elapse(trip) // the rest after the last late renewal

		began := time.Now()
		var callers sync.WaitGroup
		for slot := range 3 {
			for i := range 4 {
				callers.Go(func() {
					_, err := c.Acquire(t.Context(), simtest.NameInSlot(slot, i))
					assert.NoError(t, err)
					assert.Greater(t, time.Since(began), time.Duration(slot)*trip)
				})
			}
			synctest.Wait()
		}
		simtest.Elapse(trip / 4)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = c.Acquire(ctx, "late")
		require.ErrorIs(t, err, quorumlock.ErrBusy)
		require.ErrorContains(t, err, `acquire "late": `)
		require.ErrorContains(t, err, "overloaded: an answer would take about 1.9s, and ctx has only 1s left")
		require.True(t, quorumlock.Retryable(err))
		require.EqualValues(t, 1, c.Stats().Refusals[quorumlock.RefusalBusy])
		require.Equal(t, trip/4, time.Since(began))
		require.NoError(t, kept.Release(ctx))
		require.Equal(t, trip+trip/4, time.Since(began), "a release waits for no turn")
		callers.Wait()
		l.Way.SetFaults(lab.Faults{})
	})
}

// With nothing but requests in flight, renewals would add to an overload and protect nothing.
func TestCoastingClientSendsNoRenewals(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		client, _ := dormantClient(t, l)
		defer client.Close()
		client.Way.SetFaults(simtest.Slow(quorumlock.DefaultElectionTimeout * 11 / 10))
		sent := client.ToSlots.Load()
		h, err := client.Acquire(simtest.Soon(t), "fast/job")
		require.NoError(t, err)
		require.Equal(t, sent+1, client.ToSlots.Load())
		client.Way.SetFaults(lab.Faults{})
		require.Positive(t, simtest.LeastRemaining([]*quorumlock.Hold{h}, quorumlock.DefaultSessionTTL))
	})
}

// congest has a client see round trips that take so long from now on.
func congest(t *testing.T, client *quorumlock.Node, way *lab.Route, trip time.Duration) {
	way.SetFaults(simtest.Slow(trip))
	h, err := client.Acquire(simtest.Soon(t), "congestion")
	require.NoError(t, err)
	require.NoError(t, h.Release(simtest.Soon(t)))
}

// A slotStall loses one frame to a slot. It notes when that happens, and when the client sends the next frame.
type slotStall struct {
	link.Stream
	armed      *atomic.Bool
	lost, sent chan<- time.Time
}

func (s slotStall) Send(frame []byte) error {
	if isPing := len(frame) == 4 && frame[2] == 0; /* stream */ protocol.IsStreamsFrame(frame) && !isPing {
		if s.armed.CompareAndSwap(true, false) {
			s.lost <- time.Now()
			return nil
		}
		select {
		case s.sent <- time.Now():
		default:
		}
	}
	return s.Stream.Send(frame)
}

// slotTimeout returns how long a client without a hold waits for a slot to answer, while its strict calls take so long.
func slotTimeout(t *testing.T, trip time.Duration) (timeout time.Duration) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		way, armed := l.NewRoute(1), new(atomic.Bool)
		lost, sent := make(chan time.Time, 1), make(chan time.Time)
		client, err := simtest.OpenClient(simtest.Soon(t), quorumlock.Options{}, func(ctx context.Context) (link.Stream, error) {
			s, err := way.Dial(ctx)
			return slotStall{s, armed, lost, sent}, err
		})
		require.NoError(t, err)
		defer client.Close()
		h, err := client.Acquire(simtest.Soon(t), "fast/job")
		require.NoError(t, err)
		require.NoError(t, h.Release(simtest.Soon(t)))
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		var strict []*quorumlock.Hold
		for i := range 20 {
			h, err := client.Acquire(simtest.Soon(t), fmt.Sprint("strict", i))
			require.NoError(t, err)
			strict = append(strict, h)
		}
		for _, slowed := range []time.Duration{trip / 8, trip / 4, trip / 2} { // a sudden silence would end the link
			congest(t, client, way, slowed)
		}
		for range 6 { // until the client's moving average has caught up
			congest(t, client, way, trip)
		}

		var callers sync.WaitGroup
		defer callers.Wait()
		callers.Go(func() {
			for _, h := range strict {
				assert.NoError(t, h.Release(simtest.Soon(t)))
			}
		})
		armed.Store(true)
		callers.Go(func() {
			_, err := client.Acquire(t.Context(), "fast/job")
			assert.NoError(t, err)
		})
		began := <-lost // the acquire may first yield to a renewal
		timeout = (<-sent).Sub(began)
		way.SetFaults(lab.Faults{})
	})
	return timeout
}

func TestOverloadedClientWaitsLongerForASlot(t *testing.T) {
	const election = quorumlock.DefaultElectionTimeout
	quiet := slotTimeout(t, 0)
	require.InDelta(t, quiet, slotTimeout(t, election/2), float64(election/2))
	require.InDelta(t, quiet+2*election, slotTimeout(t, election), float64(election/2))
	require.InDelta(t, quiet+4*election, slotTimeout(t, 2*election), float64(election/2), "the bound")
}

// Abandoning a link that is only slow would cost the hold, since the next link needs three round trips to renew.
func TestFastHoldOutlastsALongOverload(t *testing.T) {
	const clients, trip = 16, 1200 * time.Millisecond
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		var holds []*quorumlock.Hold
		var callers sync.WaitGroup
		ctx, stop := context.WithCancel(t.Context())
		for i := range clients {
			c := client()
			holds = append(holds, simtest.Acquired(t, c, simtest.NameInSlot(0, i)))
			callers.Go(func() {
				for name := simtest.NameInSlot(1, i); ctx.Err() == nil; simtest.Elapse(trip / 10) {
					if h, err := c.Acquire(ctx, name); err == nil {
						_ = h.Release(ctx) // its error only repeats that of ctx
					}
				}
			})
			simtest.Elapse(quorumlock.DefaultElectionTimeout / clients)
		}
		for _, slowed := range []time.Duration{trip / 4, trip / 2, trip * 3 / 4, trip} {
			l.Way.SetFaults(simtest.Slow(slowed))
			simtest.Elapse(4 * quorumlock.DefaultElectionTimeout)
		}
		simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
		for _, h := range holds {
			assert.NoError(t, h.Err())
		}
		stop()
		callers.Wait()
		l.Way.SetFaults(lab.Faults{})
	})
}

// A margin is for an overload. Here every call can meet its deadline.
func TestSlowerPathRefusesNothing(t *testing.T) {
	for prefix, trip := range map[string]time.Duration{"": 100 * time.Millisecond, quorumlock.FastPrefix: 60 * time.Millisecond} {
		simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
			c := client()
			l.Way.SetFaults(simtest.Slow(2 * time.Millisecond))
			time.AfterFunc(3*time.Second, func() { l.Way.SetFaults(simtest.Slow(trip)) })
			var callers sync.WaitGroup
			for i := range 4 {
				callers.Go(func() {
					for range 50 {
						ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
						if h, err := c.Acquire(ctx, fmt.Sprint(prefix, "job", i)); assert.NoError(t, err) {
							assert.NoError(t, h.Release(t.Context()))
						}
						cancel()
						simtest.Elapse(time.Duration(100+7*i) * time.Millisecond)
					}
				})
			}
			callers.Wait()
			l.Way.SetFaults(lab.Faults{})
		})
	}
}

// After a failover to a replica in another region, the slots still work in parallel.
func TestMoreDistantReplicaIsNoOverload(t *testing.T) {
	const trip = 100 * time.Millisecond
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		c := simtest.WatchClient(t, l, nil, 1)
		defer c.Close()
		releaseAll(t, holdInEachSlot(t, c.Node))
		holds := holdInEachSlot(t, c.Node)
		c.Way.SetFaults(simtest.Slow(trip))
		c.Way.SetReachable(2)
		c.Way.Cut()
		releaseAll(t, holds)
		releaseAll(t, holdInEachSlot(t, c.Node))

		var callers sync.WaitGroup
		for slot := range shard.Slots {
			callers.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 2*trip)
				defer cancel()
				_, err := c.Acquire(ctx, simtest.NameInSlot(slot, 0))
				assert.NoError(t, err)
			})
		}
		callers.Wait()
		c.Way.SetFaults(lab.Faults{})
	})
}
