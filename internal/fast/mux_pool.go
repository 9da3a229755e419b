package fast

import (
	"context"
	"errors"
	"math"
	"sync"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
)

// A muxPool holds a replica's multiplexed connections to the owners of slots, one for each owner. A slot is a partition
// of the locks that bypass Raft, and its owner is the replica that grants them from memory. A connection carries links,
// each a stream between one client and one slot. This replica is itself the client on some links, and relays the others
// for remote clients.
type muxPool struct {
	replica *local.Replica

	mu    sync.Mutex          // guards conns; acquired before replica.Mu
	conns map[uint64]*muxConn // by replica ID
}

// A muxConn is a multiplexed connection, or a dial that is in progress or has failed.
type muxConn struct {
	done chan struct{} // closed once conn or err is set
	conn *mux.Conn
	err  error
}

// errMuxUnsupported means that the peer hung up during the handshake, as an older release does.
var errMuxUnsupported = errors.New("quorumlock: replica does not support multiplexed connections")

// get returns the connection to a replica, and dials if necessary. It replaces a connection that is closed, or that has
// waited a quarter of an election timeout for an acknowledgment. The limit is short because a client that redials after
// a timeout has little of its lease left. In a CPU-starved process, the limit grows by the scheduling delay of four
// goroutine wakeups.
func (p *muxPool) get(to uint64) *muxConn {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.conns[to]
	switch {
	case c == nil:
	case !proc.IsClosed(c.done):
		return c
	case c.err != nil:
	case !c.conn.Closed() && c.conn.AckWait() < p.replica.ElectionTimeout/4+p.replica.Scheduling.Slack(4 /* wakeups */):
		return c
	default:
		c.conn.Close()
	}
	c = &muxConn{done: make(chan struct{})}
	if p.conns == nil {
		p.conns = make(map[uint64]*muxConn)
	}
	p.conns[to] = c
	if !p.replica.Go(func() { p.run(c, to) }) {
		c.err = p.replica.Err()
		close(c.done)
	}
	return c
}

// openStream opens a stream on c, or a dedicated connection if the peer is an older release. With backpressure, the
// stream's Send blocks while the connection is congested. A remote client's stream needs that, since nothing else
// bounds what such a client sends.
func (p *muxPool) openStream(ctx context.Context, c *muxConn, to uint64, backpressure bool) (link.Stream, error) {
	select {
	case <-c.done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	switch {
	case c.err == errMuxUnsupported:
		return p.replica.Host().Connect(ctx, to)
	case c.err != nil:
		return nil, c.err
	}
	return c.conn.Open(backpressure)
}

// run dials a replica, publishes the result in c, and then serves the connection until it closes.
func (p *muxPool) run(c *muxConn, to uint64) {
	replica := p.replica
	s, err := p.dial(to)
	if c.err = err; err == nil {
		c.conn = mux.New(mux.Config{
			Send: s.Send, Close: s.Close, Go: replica.Go, MaxUnread: math.MaxInt, IdleTimeout: limits.SlotIdleElectionTimeouts * replica.ElectionTimeout,
			// The writer may yield the CPU to batch frames, unless the process is starved of CPU.
			GoschedIsCheap: func() bool { return replica.Scheduling.Slack(1 /* wakeup */) == 0 },
		})
	}
	close(c.done)
	if err == nil {
		c.conn.Serve(replica.Ctx, s.Receive)
	}
}

func (p *muxPool) dial(to uint64) (raft.Stream, error) {
	ctx, cancel := p.replica.Clock.WithTimeout(p.replica.Ctx, protocol.HandshakeTimeout(p.replica.ElectionTimeout))
	defer cancel()
	s, err := p.replica.Host().Connect(ctx, to)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, s.Close)
	if err = s.Send(muxHello); err == nil {
		_, err = s.Receive()
	}
	switch {
	case !stop():
		return nil, ctx.Err()
	case err != nil:
		s.Close()
		return nil, errMuxUnsupported
	}
	return s, nil
}

// muxHello is the first frame of a multiplexed connection, in both directions.
var muxHello = protocol.JSONFrame(protocol.FrameMux, struct{}{})

// maxStreamUnread bounds the unread bytes of one stream at an owner. It is large because a replica also serves an RPC
// API for programs in other languages, and forwards all their calls for a slot over its own link.
const maxStreamUnread = 32 << 20

// acceptMux serves the owner's end of a multiplexed connection. It sets no stream limit, since the relaying replica
// bounds the links of its clients.
func (rt *ReplicaTier) acceptMux(from uint64, s raft.Stream) {
	if s.Send(muxHello) != nil {
		return
	}
	mux.New(mux.Config{
		Send: s.Send, Close: s.Close, Go: rt.replica.Go, MaxStreams: math.MaxInt, MaxUnread: maxStreamUnread,
		Accept: func(s *mux.Stream) {
			if hello, err := s.Receive(); err == nil {
				rt.acceptLink(from, hello, s)
			}
		},
	}).Serve(rt.replica.Ctx, s.Receive)
}
