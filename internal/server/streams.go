package server

import (
	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
)

// A client's links to slots are streams of the connections that it has: its own link, and carriers to other replicas. Each
// stream is checked and bounded like a connection.

const (
	// maxCarried is how many streams one connection of a client may have. Those that it has replaced may not have ended yet.
	maxCarried = 4 * shard.Slots
	// maxUnread is how many bytes of one stream may wait to be acted on. A correct client has one batch in flight.
	maxUnread = 2 * limits.MaxClientEntry
	// maxRecords is how many records of its streams are read of a client's connection in a second, and streamCost how many of
	// them a new stream counts for.
	maxRecords, streamCost = shard.Slots * maxFrames, 256
)

// streams are those of one connection of a client.
type streams struct {
	*mux.Conn
	pace *rate.Limiter
}

// handleStreams acts on a frame of the streams of this connection.
func (r *Replica) handleStreams(s *served, frame []byte) error {
	if s.streamsOf.Conn == nil {
		pace, idle := rate.NewLimiter(maxRecords, maxRecords), 2*limits.FastIdleElections*s.srv.ElectionTimeout
		if s.id.Replica != 0 { // the client's own link ends with its lease
			idle = 0
		}
		s.streamsOf = streams{pace: pace, Conn: mux.New(mux.Config{
			Send: s.transmit, Close: func() { s.end(mux.ErrClosed) }, Go: s.srv.Go, MaxStreams: maxCarried, MaxUnread: maxUnread, IdleTimeout: idle,
			Contended: func() bool { return proc.IsLocked(&s.sending) },
			Accept: func(stream *mux.Stream) {
				if pace.WaitN(s.ctx, streamCost) == nil {
					_ = r.Serve(s.ctx, s.caller, stream) // which logs what is worth it
				}
			},
		})}
	}
	records, err := s.streamsOf.Deliver(frame)
	if err != nil {
		return err
	}
	return s.streamsOf.pace.WaitN(s.ctx, min(records, maxRecords))
}

// closeStreams is called once the connection is read no more.
func (s *served) closeStreams() {
	if s.streamsOf.Conn != nil {
		s.streamsOf.Close()
	}
}

// transmit sends a frame over a connection that the outbox and the streams share.
func (s *served) transmit(frame []byte) error {
	s.sending.Lock()
	defer s.sending.Unlock()
	return s.stream.Send(frame)
}

// carry serves a connection that has only streams.
func (r *Replica) carry(s *served) error {
	if err := r.handleStreams(s, []byte{protocol.FrameStreams}); err != nil { // which starts the idle timeout
		return err
	}
	for {
		frame, err := s.stream.Receive()
		if err == nil && !protocol.IsStreams(frame) {
			err = protocol.ErrMalformed
		}
		if err == nil {
			err = r.handleStreams(s, frame)
		}
		if err != nil {
			return err
		}
	}
}
