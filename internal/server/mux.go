package server

import (
	"fmt"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
)

// A client reaches the slots (shards) of the in-memory fast tier over multiplexed streams. The streams share its
// existing connections: its main link, which carries its Raft entries, and stream-only connections to other replicas.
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
		limiter, idle := rate.NewLimiter(maxRecordsPerSecond, maxRecordsPerSecond), 2*limits.SlotIdleElectionTimeouts*cc.srv.ElectionTimeout
		// Clients and replicas share one ID space, so the Replica field holds the client's own number. It is 0 on a
		// stream-only connection, which has no handshake.
		clientNumber := cc.id.Replica
		if isMainLink := clientNumber != 0; isMainLink {
			idle = 0 // no idle timeout is needed, since the link closes when the client's lease expires
		}
		renewalDelay := protocol.SlotRenewalDelay(r.ElectionTimeout)
		cc.mux = muxConn{limiter: limiter, Conn: mux.New(mux.Config{
			Send: cc.sendFrame, Close: func() { cc.cancel(mux.ErrClosed) }, Go: cc.srv.Go, MaxStreams: maxMuxStreams, MaxUnread: maxUnreadBytes, IdleTimeout: idle,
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
	records, err := cc.mux.Deliver(frame)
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
	r.serveSlotLink(cc, hello, func(error) {})
}

// sendFrame sends a frame on the underlying connection, cc.stream. The connection's own send queue and the multiplexed
// streams both call it.
func (cc *clientConn) sendFrame(frame []byte) error {
	cc.sendMu.Lock()
	defer cc.sendMu.Unlock()
	return cc.stream.Send(frame)
}

// serveMux serves a connection that carries only multiplexed streams.
func (r *Replica) serveMux(cc *clientConn, hello []byte) error {
	defer r.unregisterSlotLink(cc)
	if _, err := r.admitToFastTier(cc, hello); err != nil {
		return err
	}
	// Handling an empty frame creates the multiplexer now, which starts its idle timeout.
	frame := []byte{protocol.FrameStreams}
	for protocol.IsStreamsFrame(frame) {
		err := r.handleMuxFrame(cc, frame)
		if err == nil {
			frame, err = cc.stream.Receive()
		}
		if err != nil {
			return err
		}
	}
	return protocol.ErrMalformed
}
