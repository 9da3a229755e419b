package simtest

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
)

// A WatchedClient counts its connections, and what it sends to slots over them.
type WatchedClient struct {
	*quorumlock.Node
	Way                  *lab.Route
	Open, Dials, ToSlots atomic.Int32
}

// WatchClient connects a client that has the addresses of some replicas, and begins at the first. The caller closes it.
func WatchClient(t *testing.T, l *Links, wrap func(link.Dial) link.Dial, addresses ...uint64) *WatchedClient {
	c := &WatchedClient{Way: l.NewRoute(addresses...)}
	route := link.Route{Dial: c.watch(c.Way.Dial), Addresses: func() int { return len(addresses) }}
	if wrap != nil {
		route.Dial = wrap(route.Dial)
	}
	return c.connect(t, route)
}

// WatchClientVia is WatchClient for a route whose dials are those of way.
func WatchClientVia(t *testing.T, way *lab.Route, route link.Route) *WatchedClient {
	c := &WatchedClient{Way: way}
	route.Dial = c.watch(route.Dial)
	if newDial := route.NewDialSlot; newDial != nil {
		route.NewDialSlot = func() link.Dial { return c.watch(newDial()) }
	}
	return c.connect(t, route)
}

func (c *WatchedClient) connect(t *testing.T, route link.Route) *WatchedClient {
	var err error
	c.Node, err = ConnectClient(Soon(t), quorumlock.Options{}, route)
	require.NoError(t, err)
	return c
}

func (c *WatchedClient) watch(dial link.Dial) link.Dial {
	return func(ctx context.Context) (link.Stream, error) {
		s, err := dial(ctx)
		if c.Dials.Add(1); err != nil {
			return nil, err
		}
		c.Open.Add(1)
		return watchedStream{s, c, sync.OnceFunc(func() { c.Open.Add(-1) })}, nil
	}
}

// Close also ends the links at the replicas, which a fault may keep from hearing of it.
func (c *WatchedClient) Close() {
	_ = c.Node.Close()
	c.Way.Cut()
}

type watchedStream struct {
	link.Stream
	of     *WatchedClient
	closed func()
}

func (s watchedStream) Send(frame []byte) error {
	if protocol.IsStreamsFrame(frame) {
		s.of.ToSlots.Add(1)
	}
	return s.Stream.Send(frame)
}

func (s watchedStream) Close() {
	s.closed()
	s.Stream.Close()
}
