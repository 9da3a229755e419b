package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
)

// A client reaches the slots (shards) of the in-memory fast tier over multiplexed streams. The streams share
// its main link, which carries its Raft entries.
// Each stream is checked and limited like a connection. One frame of the connection packs several records, each of
// which opens, closes or carries data for one stream.

const (
	// maxMuxStreams limits the streams of one connection. It allows for replaced streams that have not closed yet.
	maxMuxStreams = 4 * shard.Slots
	// maxUnreadBytes limits the unprocessed bytes of one stream. A correct client has one batch in flight.
	maxUnreadBytes = 2 * limits.MaxClientEntry
	// maxRecordsPerSecond limits the rate at which stream records are read from one connection. A new stream counts as
	// streamCost records.
	maxRecordsPerSecond, streamCost = shard.Slots * maxFramesPerSecond, 256
)

// A muxConn is the stream multiplexer of one client connection, with its rate limiter.
type muxConn struct {
	*mux.Conn
	limiter *rate.Limiter
}

// handleMuxFrame delivers a frame to the connection's streams. The first call creates the multiplexer.
func (r *Replica) handleMuxFrame(cc *clientConn, frame []byte) error {
	if cc.mux.Conn == nil {
		limiter := rate.NewLimiter(maxRecordsPerSecond, maxRecordsPerSecond)
		renewalDelay := protocol.SlotRenewalDelay(r.ElectionTimeout)
		cc.mux = muxConn{limiter: limiter, Conn: mux.New(mux.Config{
			Send: cc.sendFrame, Close: func() { cc.cancel(mux.ErrClosed) }, Go: cc.srv.Go, MaxStreams: maxMuxStreams, MaxUnread: maxUnreadBytes,
			// A reply waits for the renewal's delay, and half as much again for the owner.
			AckDelay: renewalDelay / 2, ReplyDelay: renewalDelay * 3 / 2, IsReply: protocol.IsRenewalAck,
			LinkBusy: func() bool { return proc.IsLocked(&cc.sendMu) },
			Accept: func(stream *mux.Stream) {
				if limiter.WaitN(cc.ctx, streamCost) == nil {
					r.acceptStream(cc, stream)
				}
			},
		})}
	}
	start := r.Uptime()
	records, err := cc.mux.Deliver(frame)
	r.Scheduling.RecordServing(min(r.Uptime()-start, r.ElectionTimeout/10)) // Deliver also waits for a client that does not read
	if err != nil {
		return err
	}
	return cc.mux.limiter.WaitN(cc.ctx, min(records, maxRecordsPerSecond))
}

// acceptStream serves a stream of a client's connection, which must be a link to a slot.
func (r *Replica) acceptStream(carrier *clientConn, stream *mux.Stream) {
	cc, err := r.accept(carrier.ctx, carrier.caller, stream)
	if err != nil {
		return
	}
	stopTimeout := cc.limitHandshake()
	hello, err := stream.Receive()
	if stopTimeout(); err == nil && !protocol.IsSlotHello(hello) {
		err = fmt.Errorf("%w: the first frame is not a hello for a slot", protocol.ErrMalformed)
	}
	if err != nil {
		_ = cc.close(err) // close logs the errors that matter
		return
	}
	carrier.slotLinks.Add(1)
	r.serveSlotLink(cc, carrier, hello, func(error) { carrier.slotLinks.Add(-1) })
}

// sendFrame sends a frame on the underlying connection, cc.stream. The connection's own send queue and the multiplexed
// streams both call it.
func (cc *clientConn) sendFrame(frame []byte) error {
	cc.sendMu.Lock()
	defer cc.sendMu.Unlock()
	return cc.stream.Send(frame)
}

var errReplicaLeaves = errors.New("quorumlock: the replica is about to stop")

// maxRefusals is how often a replica that is about to stop refuses one client. A client that keeps returning may have no other
// way, as behind a load balancer with session affinity. Its strict locks would not outlast the wait.
const maxRefusals = 3

// refusesLocked reports whether this replica is about to stop, and refuses the client with the given number for that reason.
// A new client has the number 0, and no lock to lose. The caller must hold r.Mu.
func (r *Replica) refusesLocked(client uint64) bool {
	if r.refusals == nil {
		return false
	}
	r.refusals[client]++
	return client == 0 || r.refusals[client] <= maxRefusals
}

// SendFastClientsAway closes the main links that carry links to slots, a few at a time. A replica that stopped at once would
// break all of them together. It refuses clients from then on, since a load balancer may send the same ones back.
func (r *Replica) SendFastClientsAway(ctx context.Context) {
	r.Mu.Lock()
	r.refusals = make(map[uint64]int)
	conns := slices.Collect(maps.Values(r.conns))
	r.Mu.Unlock()
	for _, cc := range conns {
		if links := int(cc.slotLinks.Load()); links > 0 {
			r.cfg.Slots.AwaitReconnectTurn(ctx, links)
			cc.cancel(errReplicaLeaves)
		}
	}
}
