package client_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A peerTap counts and disturbs the fast tier's connections between replicas, at the dialing end.
type peerTap struct {
	frames, dials atomic.Int32
	refuseDials   atomic.Bool
	stalledUntil  atomic.Int64 // in Unix nanoseconds; no frame is received earlier
}

type tappedHost struct {
	raft.Host
	tap *peerTap
}

func (h tappedHost) Connect(ctx context.Context, to uint64) (raft.Stream, error) {
	if h.tap.dials.Add(1); h.tap.refuseDials.Load() {
		return nil, errors.New("connection refused")
	}
	s, err := h.Host.Connect(ctx, to)
	if err != nil {
		return nil, err
	}
	return tappedStream{s, h.tap}, nil
}

type tappedStream struct {
	raft.Stream
	tap *peerTap
}

func (s tappedStream) Send(frame []byte) error {
	s.tap.frames.Add(1)
	return s.Stream.Send(frame)
}

func (s tappedStream) Receive() ([]byte, error) {
	frame, err := s.Stream.Receive()
	if left := time.Until(time.Unix(0, s.tap.stalledUntil.Load())); left > 0 {
		if !protocol.IsStreamsFrame(frame) { // a new connection answers last
			left += time.Millisecond
		}
		<-time.After(left)
	}
	return frame, err
}

// withPeerTap runs a test with the replicas in the order in which they would own slot 0.
func withPeerTap(t *testing.T, test func(t *testing.T, l *simtest.Links, tap *peerTap, order []uint64)) {
	synctest.Test(t, func(t *testing.T) {
		tap := new(peerTap)
		nodes := simtest.NewLog(1, 5).OpenAllWrapped(t, func(h raft.Host) raft.Host { return tappedHost{h, tap} })
		simtest.AwaitReady(t, nodes)
		synctest.Wait()
		test(t, simtest.NewLinks(nodes), tap, simtest.SlotOrder(nodes[1]))
	})
}

// rewriting passes the frames that a client receives through f.
func rewriting(f func(frame []byte) []byte) func(link.Dial) link.Dial {
	return func(dial link.Dial) link.Dial {
		return func(ctx context.Context) (link.Stream, error) {
			s, err := dial(ctx)
			if err != nil {
				return nil, err
			}
			return rewrittenStream{s, f}, nil
		}
	}
}

type rewrittenStream struct {
	link.Stream
	rewrite func([]byte) []byte
}

func (s rewrittenStream) Receive() ([]byte, error) {
	frame, err := s.Stream.Receive()
	if err != nil {
		return nil, err
	}
	return s.rewrite(frame), nil
}

// Closing the connection would make all the clients on it reconnect.
func TestRelayKeepsItsConnectionToASlowOwner(t *testing.T) {
	withPeerTap(t, func(t *testing.T, l *simtest.Links, tap *peerTap, order []uint64) {
		var connects atomic.Int32
		l.Caller.Authorize = func(_ context.Context, verb, _ string) error {
			if verb == link.VerbConnect {
				connects.Add(1)
			}
			return nil
		}
		simtest.Acquired(t, l.Node(order[0]), simtest.NameInSlot(0, 3))
		var clients []*simtest.WatchedClient
		for range 3 {
			c := simtest.WatchClient(t, l, nil, order[4])
			defer c.Close()
			clients = append(clients, c)
		}
		var calls []<-chan simtest.Outcome
		for i, c := range clients {
			if i == 1 {
				tap.stalledUntil.Store(time.Now().Add(quorumlock.DefaultElectionTimeout / 2).UnixNano())
			}
			calls = append(calls, simtest.InBackground(func() (*quorumlock.Hold, error) { return c.Acquire(simtest.Soon(t), simtest.NameInSlot(0, i)) }))
			simtest.Elapse(quorumlock.DefaultElectionTimeout / 3)
		}
		for _, call := range calls {
			require.NoError(t, (<-call).Err)
		}
		require.EqualValues(t, 2, tap.dials.Load(), "the relay has tried another connection")
		require.EqualValues(t, 2*len(calls), connects.Load(), "one main link and one slot link each")
	})
}

// On a long path, a healthy cluster takes over an election timeout to acquire or hand over a slot.
func TestSlowSlotIsNoOutageAtFirst(t *testing.T) {
	const election = quorumlock.DefaultElectionTimeout
	for deadline, isOutage := range map[time.Duration]bool{election * 3 / 2: false, election * 5 / 2: true} {
		withPeerTap(t, func(t *testing.T, l *simtest.Links, tap *peerTap, order []uint64) {
			simtest.Acquired(t, l.Node(order[0]), simtest.NameInSlot(0, 0))
			c := simtest.WatchClient(t, l, nil, order[4])
			defer c.Close()
			tap.stalledUntil.Store(time.Now().Add(3 * election).UnixNano())
			ctx, cancel := context.WithTimeout(t.Context(), deadline)
			defer cancel()
			acquire := simtest.InBackground(func() (*quorumlock.Hold, error) { return c.Acquire(ctx, simtest.NameInSlot(0, 1)) })
			_, readErr := c.Describe(ctx, simtest.NameInSlot(0, 0))
			for _, err := range []error{readErr, (<-acquire).Err} {
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.Equal(t, isOutage, errors.Is(err, quorumlock.ErrNoQuorum), "after %v: %v", deadline, err)
			}
		})
	}
}
