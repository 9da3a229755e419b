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

// trunks are a replica's connections to the owners of slots: one to each, which carries its own links and those that it relays.
type trunks struct {
	local *local.Replica

	mu sync.Mutex // taken before Env.Mu
	to map[uint64]*trunk
}

// A trunk is one of them, or the attempt to make it.
type trunk struct {
	done chan struct{} // closed once conn or err is set
	conn *mux.Conn
	err  error
}

// errNoTrunks is how an older version answers: it hangs up.
var errNoTrunks = errors.New("quorumlock: replica takes no multiplexed links")

// get returns the trunk to a replica. It replaces one that has ended, or has owed an answer for a quarter of an election
// timeout: a link that has timed out over it has little trust left.
func (ts *trunks) get(to uint64) *trunk {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	t := ts.to[to]
	switch {
	case t == nil:
	case !proc.IsClosed(t.done):
		return t
	case t.err != nil:
	case !t.conn.Closed() && t.conn.AckWait() < ts.local.ElectionTimeout/4+ts.local.Scheduling.Slack(4):
		return t
	default:
		t.conn.Close()
	}
	t = &trunk{done: make(chan struct{})}
	if ts.to == nil {
		ts.to = make(map[uint64]*trunk)
	}
	ts.to[to] = t
	if !ts.local.Go(func() { ts.run(t, to) }) {
		t.err = ts.local.Err()
		close(t.done)
	}
	return t
}

// open makes a stream to a replica over its trunk, or a connection of its own to an older version. One for a guest has
// backpressure, since nothing bounds what that sends.
func (ts *trunks) open(ctx context.Context, t *trunk, to uint64, guest bool) (link.Stream, error) {
	select {
	case <-t.done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	switch {
	case t.err == errNoTrunks:
		return ts.local.Host().Connect(ctx, to)
	case t.err != nil:
		return nil, t.err
	}
	return t.conn.Open(guest)
}

func (ts *trunks) run(t *trunk, to uint64) {
	ls := ts.local
	s, err := ts.dial(to)
	if t.err = err; err == nil {
		t.conn = mux.New(mux.Config{
			Send: s.Send, Close: s.Close, Go: ls.Go, MaxUnread: math.MaxInt, IdleTimeout: limits.FastIdleElections * ls.ElectionTimeout,
			MayYield: func() bool { return ls.Scheduling.Slack(1) == 0 },
		})
	}
	close(t.done)
	if err == nil {
		t.conn.Serve(ls.Ctx, s.Receive)
	}
}

func (ts *trunks) dial(to uint64) (raft.Stream, error) {
	ctx, cancel := ts.local.Clock.WithTimeout(ts.local.Ctx, protocol.HandshakeTimeout(ts.local.ElectionTimeout))
	defer cancel()
	s, err := ts.local.Host().Connect(ctx, to)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, s.Close)
	if err = s.Send(trunkHello); err == nil {
		_, err = s.Receive()
	}
	switch {
	case !stop():
		return nil, ctx.Err()
	case err != nil:
		s.Close()
		return nil, errNoTrunks
	}
	return s, nil
}

// trunkHello is the first frame of a trunk, in both directions.
var trunkHello = protocol.JSONFrame(protocol.FrameMux, struct{}{})

// maxTrunkUnread is how many bytes of one stream may wait at an owner. A replica's own link has the calls of all its hosted sessions.
const maxTrunkUnread = 32 << 20

// acceptTrunk serves the other end of a trunk. The replica that relays bounds the links of its clients.
func (t *Owner) acceptTrunk(from uint64, s raft.Stream) {
	if s.Send(trunkHello) != nil {
		return
	}
	mux.New(mux.Config{
		Send: s.Send, Close: s.Close, Go: t.local.Go, MaxStreams: math.MaxInt, MaxUnread: maxTrunkUnread,
		Accept: func(s *mux.Stream) { t.Accept(from, s) },
	}).Serve(t.local.Ctx, s.Receive)
}
