package session_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

const slowTrip = 400 * time.Millisecond

// congestLane has a client see a quick round trip for a name's lane and then two slow ones. The way stays slow.
func congestLane(t *testing.T, client *quorumlock.Node, way *lab.Route, name string) {
	h := simtest.Acquired(t, client, name)
	way.SetFaults(simtest.Slow(slowTrip))
	require.NoError(t, h.Release(simtest.Soon(t)))
	require.NoError(t, simtest.Acquired(t, client, name).Release(simtest.Soon(t)))
}

func TestWaiterHoldsNoTurn(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		c, held := client(), simtest.Acquired(t, l.Node(1), "busy")
		congestLane(t, c, l.Way, "first")
		l.Way.SetFaults(lab.Faults{})
		waiter := simtest.InBackground(func() (*quorumlock.Hold, error) { return c.Acquire(t.Context(), "busy") })
		simtest.Elapse(slowTrip / 4)
		ctx, cancel := context.WithTimeout(t.Context(), slowTrip/4)
		defer cancel()
		_, err := c.TryAcquire(ctx, "free")
		require.NoError(t, err)
		require.NoError(t, held.Release(simtest.Soon(t)))
		require.NoError(t, (<-waiter).Err)
	})
}

// Calls wait for different things before they are enqueued, and are woken together.
func TestCallsOfAClientKeepTheirArrivalOrder(t *testing.T) {
	const calls = 20
	for _, name := range []string{"busy", "fast/busy"} {
		for what, prepare := range map[string]func(*testing.T, *quorumlock.Node, *lab.Route) simtest.Locker{
			"a turn": func(t *testing.T, c *quorumlock.Node, way *lab.Route) simtest.Locker {
				congestLane(t, c, way, name)
				return c
			},
			"the node's session": func(_ *testing.T, c *quorumlock.Node, _ *lab.Route) simtest.Locker { return c },
			"another session": func(t *testing.T, c *quorumlock.Node, _ *lab.Route) simtest.Locker {
				s, err := c.OpenSession(simtest.Soon(t))
				require.NoError(t, err)
				return s
			},
		} {
			t.Run(name+" waits for "+what, func(t *testing.T) {
				simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
					on := prepare(t, client(), l.Way)
					l.Way.SetFaults(lab.Faults{})
					simtest.Acquired(t, l.Node(1), name)
					l.Way.SetFaults(simtest.Slow(slowTrip / 2))
					var callers sync.WaitGroup
					defer callers.Wait()
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					var arrived, queued []string
					for i := range calls {
						value := fmt.Sprint(i)
						arrived = append(arrived, value)
						callers.Go(func() {
							_, err := on.Acquire(ctx, name, quorumlock.Value(value))
							assert.ErrorIs(t, err, context.Canceled)
						})
						synctest.Wait()
					}
					simtest.Elapse(5 * slowTrip)
					info, err := l.Node(1).Describe(simtest.Soon(t), name)
					require.NoError(t, err)
					for _, w := range info.Waiters {
						queued = append(queued, w.Value)
					}
					require.Equal(t, arrived, queued)
				})
			})
		}
	}
}
