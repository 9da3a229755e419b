package client_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A natTable drops what is sent over the connections that it has forgotten. New ones work.
type natTable struct{ flushes atomic.Int32 }

type natStream struct {
	link.Stream
	table *natTable
	made  int32
}

func (n *natTable) track(s link.Stream, err error) (link.Stream, error) {
	if err != nil {
		return nil, err
	}
	return natStream{s, n, n.flushes.Load()}, nil
}

func (s natStream) Send(frame []byte) error {
	if s.made != s.table.flushes.Load() {
		return nil
	}
	return s.Stream.Send(frame)
}

func (n *natTable) connect(t *testing.T, l *simtest.Links, addresses ...uint64) *quorumlock.Node {
	way := l.NewRoute(addresses...)
	client, err := simtest.ConnectClient(simtest.Soon(t), quorumlock.Options{}, link.Route{
		Dial:      func(ctx context.Context) (link.Stream, error) { return n.track(way.Dial(ctx)) },
		Addresses: func() int { return len(addresses) },
	})
	require.NoError(t, err)
	return client
}

type natHost struct {
	raft.Host
	table *natTable
}

func (h natHost) Connect(ctx context.Context, replica uint64) (raft.Stream, error) {
	return h.table.track(h.Host.Connect(ctx, replica))
}

// atEachPhase runs a test at several moments between two renewals.
func atEachPhase(t *testing.T, test func(t *testing.T, phase time.Duration)) {
	step := time.Duration(testenv.Sized(t, 500, 2000)) * time.Millisecond
	for phase := 3 * time.Second; phase < 7*time.Second; phase += step {
		t.Run(fmt.Sprint(phase), func(t *testing.T) { test(t, phase) })
	}
}

func requireOutlivesFlush(t *testing.T, h *quorumlock.Hold, nat *natTable, after time.Duration) {
	simtest.Elapse(after)
	nat.flushes.Add(1)
	simtest.Elapse(quorumlock.DefaultSessionTTL)
	require.NoError(t, h.Err())
}

func TestFastHoldOutlivesSilentCarriers(t *testing.T) {
	atEachPhase(t, func(t *testing.T, phase time.Duration) {
		simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
			var nat natTable
			order := simtest.SlotOrder(l.Node(1))
			client := nat.connect(t, l, order[4], order[3], order[2], order[1], order[0])
			defer client.Close()
			h, err := client.Acquire(simtest.Soon(t), "fast/job")
			require.NoError(t, err)
			requireOutlivesFlush(t, h, &nat, phase)
			makeBusy(t, client) // now it is connected to the owner
			requireOutlivesFlush(t, h, &nat, phase)
		})
	})
}

// Only a client without a hold has time to wait for a slow strict tier.
func TestFastHoldOutlivesSilentCarriersAmidCongestion(t *testing.T) {
	atEachPhase(t, func(t *testing.T, phase time.Duration) {
		simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
			var nat natTable
			order := simtest.SlotOrder(l.Node(1))
			client := simtest.WatchClient(t, l, func(dial link.Dial) link.Dial {
				return func(ctx context.Context) (link.Stream, error) { return nat.track(dial(ctx)) }
			}, order[4], order[3], order[2], order[1], order[0])
			defer client.Close()
			h, err := client.Acquire(simtest.Soon(t), "fast/job")
			require.NoError(t, err)
			simtest.Elapse(phase)
			_, err = client.Acquire(simtest.Soon(t), "quick")
			require.NoError(t, err)
			for _, name := range []string{"first", "second"} { // only the strict tier is slow
				s.Pause(order[4], true)
				time.AfterFunc(quorumlock.DefaultElectionTimeout*9/10, s.Heal)
				_, err = client.Acquire(simtest.Soon(t), name)
				require.NoError(t, err)
			}
			requireOutlivesFlush(t, h, &nat, 0)
		})
	})
}

// A deafStream drops what arrives over a connection that its table has forgotten.
type deafStream struct {
	link.Stream
	table *natTable
	made  int32
}

func (s deafStream) Receive() ([]byte, error) {
	for {
		if frame, err := s.Stream.Receive(); err != nil || s.made == s.table.flushes.Load() {
			return frame, err
		}
	}
}

// The acquire arrives, and its answer does not. Mild congestion must not delay the next link until the trust is over.
func TestUnheardGrantOutlivesASilentLink(t *testing.T) {
	for _, trip := range []time.Duration{0, 100 * time.Millisecond, 400 * time.Millisecond} {
		simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
			var nat natTable
			order := simtest.SlotOrder(l.Node(1))
			client := simtest.WatchClient(t, l, func(dial link.Dial) link.Dial {
				return func(ctx context.Context) (link.Stream, error) {
					s, err := dial(ctx)
					return deafStream{s, &nat, nat.flushes.Load()}, err
				}
			}, order[4], order[3], order[2], order[1], order[0])
			defer client.Close()
			h, err := client.Acquire(simtest.Soon(t), "fast/job")
			require.NoError(t, err)
			simtest.Elapse(3 * time.Second)
			require.NoError(t, h.Release(simtest.Soon(t)))
			congest(t, client.Node, client.Way, trip)
			client.Way.SetFaults(lab.Faults{})
			nat.flushes.Add(1)
			began := time.Now()
			_, err = client.Acquire(t.Context(), "fast/job", quorumlock.LockDelay(30*time.Second))
			require.NoError(t, err)
			require.Less(t, time.Since(began), quorumlock.DefaultSessionTTL, "after round trips of %v", trip)
		})
	}
}

func TestFastHoldOutlivesASilentTrunk(t *testing.T) {
	atEachPhase(t, func(t *testing.T, phase time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			var nat natTable
			nodes := simtest.NewLog(1, 5).OpenAllWrapped(t, func(h raft.Host) raft.Host { return natHost{h, &nat} })
			order := simtest.SlotOrder(nodes[1])
			h, err := nodes[order[4]].Acquire(simtest.Soon(t), "fast/job")
			require.NoError(t, err)
			requireOutlivesFlush(t, h, &nat, phase)
		})
	})
}

// Each read ends before the alarm of the client that it has woken.
func TestShortReadsLeaveASilentLink(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		var nat natTable
		order := simtest.SlotOrder(l.Node(1))
		client := nat.connect(t, l, order[4], order[0])
		defer client.Close()
		h, err := client.Acquire(simtest.Soon(t), "fast/job")
		require.NoError(t, err)
		require.NoError(t, h.Release(simtest.Soon(t)))
		simtest.Elapse(2 * quorumlock.DefaultElectionTimeout)
		nat.flushes.Add(1)
		for range 120 {
			ctx, cancel := context.WithTimeout(t.Context(), quorumlock.DefaultElectionTimeout/5)
			_, err = client.Describe(ctx, "fast/job")
			cancel()
			if err == nil {
				return
			}
			simtest.Elapse(quorumlock.DefaultElectionTimeout / 2)
		}
		require.NoError(t, err, "after 84 election timeouts")
	})
}
