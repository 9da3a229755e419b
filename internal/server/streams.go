package server

import (
	"errors"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/engine/memlog"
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

// hearStreams acts on a frame of the streams of this connection.
func (s *served) hearStreams(frame []byte) error {
	if s.streamsOf.Conn == nil {
		pace, idle := rate.NewLimiter(maxRecords, maxRecords), 2*limits.FastIdle*s.srv.ElectionTimeout
		if s.id.Replica != 0 { // the client's own link ends with its lease
			idle = 0
		}
		s.streamsOf = streams{pace: pace, Conn: mux.New(mux.Config{
			Send: s.transmit, Close: func() { s.end(mux.ErrClosed) }, Go: s.srv.Go, MaxStreams: maxCarried, MaxUnread: maxUnread, IdleTimeout: idle,
			Contended: func() bool { return proc.IsLocked(&s.sending) },
			Accept: func(stream *mux.Stream) {
				if pace.WaitN(s.ctx, streamCost) == nil {
					_ = s.srv.Serve(s.ctx, s.caller, stream) // which logs what is worth it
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
	if s.srv.cfg.Slots != nil {
		s.sending.Lock()
		defer s.sending.Unlock()
	}
	return s.stream.Send(frame)
}

// carry serves a connection that has only streams.
func (s *served) carry() error {
	if err := s.hearStreams([]byte{protocol.FrameStreams}); err != nil { // which starts the idle timeout
		return err
	}
	for {
		frame, err := s.stream.Receive()
		if err == nil && !protocol.IsStreams(frame) {
			err = protocol.ErrMalformed
		}
		if err == nil {
			err = s.hearStreams(frame)
		}
		if err != nil {
			return err
		}
	}
}

// hearInline is hear in the goroutine that reads the connection of a stream, and must not wait. It leaves to the link's own
// goroutine the questions of clients, which are rate-limited, and entries that the slot cannot apply now: it is paused, or short of tokens.
func (s *served) hearInline(frame []byte) bool {
	if s.caller.Replica && len(frame) > 0 && frame[0] == protocol.FrameQuestion {
		if err := s.hear(frame); err != nil {
			s.end(err)
		}
		return true
	}
	if len(frame) < 2 || frame[0] != protocol.FrameEntry || frame[1] != 0 {
		return false
	}
	s.impatient = true
	err := s.propose(s.srv.groups[0], frame[2:])
	s.impatient = false
	if errors.Is(err, memlog.ErrWouldBlock) {
		return false
	}
	if err != nil {
		s.end(err)
	}
	return true
}
