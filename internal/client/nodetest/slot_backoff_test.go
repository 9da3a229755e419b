package client_test

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// longestBackoffDelay is a scheduling delay at which a first link backs off the most.
const longestBackoffDelay = 250 * time.Millisecond

// openWithSchedulingDelay returns a client once it has measured the delay. The caller closes it.
func openWithSchedulingDelay(t *testing.T, delay time.Duration, dial link.Dial) *quorumlock.Node {
	var o quorumlock.Options
	probe.InstallSchedulingDelay(&o, func() time.Duration { return delay })
	c, err := simtest.OpenClient(simtest.Soon(t), o, dial)
	require.NoError(t, err)
	simtest.Elapse(3 * time.Second)
	return c
}

// The limits are those of the shortest jitter.
func TestOpenBacksOffWhileTheOwnerIsDown(t *testing.T) {
	for delay, limit := range map[time.Duration]struct{ attempts, conns int32 }{0: {21, 5}, longestBackoffDelay: {10, 1}} {
		withPeerTap(t, func(t *testing.T, l *simtest.Links, tap *peerTap, order []uint64) {
			simtest.Acquired(t, l.Node(order[0]), simtest.NameInSlot(0, 1))
			var conns atomic.Int32
			route := l.NewRoute(order[4])
			c := openWithSchedulingDelay(t, delay, func(ctx context.Context) (link.Stream, error) {
				conns.Add(1)
				return route.Dial(ctx)
			})
			defer c.Close()

			tap.refuseDials.Store(true)
			tap.dials.Store(0)
			call := simtest.InBackground(func() (*quorumlock.Hold, error) { return c.Acquire(simtest.Soon(t), simtest.NameInSlot(0, 0)) })
			simtest.Elapse(4 * time.Second)
			require.LessOrEqual(t, tap.dials.Load(), limit.attempts)
			require.LessOrEqual(t, conns.Load(), limit.conns)

			tap.refuseDials.Store(false)
			began := time.Now()
			require.NoError(t, (<-call).Err)
			require.Less(t, time.Since(began), 2*quorumlock.DefaultElectionTimeout, "a longer wait counts as an outage")
		})
	}
}

func TestShutdownEndsTheBackoffOfAGrantedOpen(t *testing.T) {
	withPeerTap(t, func(t *testing.T, l *simtest.Links, _ *peerTap, order []uint64) {
		owner, name, route := l.Node(order[0]), simtest.NameInSlot(0, 0), l.NewRoute(order[4])
		simtest.Acquired(t, owner, simtest.NameInSlot(0, 1))
		c := openWithSchedulingDelay(t, longestBackoffDelay, route.Dial)
		defer c.Close()
		route.SetFaults(lab.Faults{Drop: [2]bool{false, true}})
		call := simtest.InBackground(func() (*quorumlock.Hold, error) { return c.TryAcquire(t.Context(), name) })
		simtest.Elapse(200 * time.Millisecond)
		_, err := owner.TryAcquire(simtest.Soon(t), name)
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		route.SetReachable()
		route.Cut()
		simtest.Elapse(50 * time.Millisecond)
		route.SetFaults(lab.Faults{})
		route.SetReachable(order[4])

		began := time.Now()
		require.NoError(t, c.Shutdown(simtest.Soon(t)))
		<-call
		simtest.Acquired(t, owner, name)
		require.Less(t, time.Since(began), quorumlock.DefaultElectionTimeout/2)
	})
}

// The renewal of a lock-service session may be waiting for that link.
func TestStarvedReplicaRetriesItsFirstLinkAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tap := new(peerTap)
		nodes := simtest.NewLog(1, 5).OpenAllWrapped(t, func(h raft.Host) raft.Host { return tappedHost{h, tap} }, func(o *quorumlock.Options) {
			probe.InstallSchedulingDelay(o, func() time.Duration { return longestBackoffDelay })
		})
		simtest.AwaitReady(t, nodes)
		simtest.Elapse(3 * time.Second)
		order := simtest.SlotOrder(nodes[1])
		simtest.Acquired(t, nodes[order[0]], simtest.NameInSlot(0, 1))

		tap.refuseDials.Store(true)
		time.AfterFunc(50*time.Millisecond, func() { tap.refuseDials.Store(false) })
		began := time.Now()
		simtest.Acquired(t, nodes[order[4]], simtest.NameInSlot(0, 0))
		require.Less(t, time.Since(began), quorumlock.DefaultElectionTimeout/2)
	})
}

func TestNoBackoffAfterTheWelcomeOfANewTable(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		order := simtest.SlotOrder(l.Node(1))
		var mu sync.Mutex
		var welcomes []time.Time
		c, err := simtest.OpenClient(simtest.Soon(t), quorumlock.Options{}, rewriting(func(frame []byte) []byte {
			if bytes.Contains(frame, []byte(`"Groups":1`)) {
				mu.Lock()
				defer mu.Unlock()
				welcomes = append(welcomes, time.Now())
			}
			return frame
		})(l.NewRoute(order[4]).Dial))
		require.NoError(t, err)
		defer c.Close()
		h := simtest.Acquired(t, c, simtest.NameInSlot(0, 0))
		s.Cut(order[0])
		require.NoError(t, l.Node(order[0]).Close())
		<-h.Done()
		simtest.Acquired(t, c, simtest.NameInSlot(0, 0))
		mu.Lock()
		defer mu.Unlock()
		require.Len(t, welcomes, 3, "of the strict tier, of the new table, and of the new client in it")
		require.Zero(t, welcomes[2].Sub(welcomes[1]))
	})
}
