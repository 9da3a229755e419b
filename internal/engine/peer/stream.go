package peer

import (
	"bufio"
	"cmp"
	"context"
	"slices"
)

// A Stream carries frames between two replicas in both directions, reliably and in order, until either end closes it.
// Where a test's FaultInjector would drop an ordinary message, it ends a stream instead. Receive must not be called
// concurrently.
type Stream struct {
	c     *Conn
	in    *bufio.Reader
	buf   []byte
	limit int // see SetReceiveLimit; 0 means MaxPayload

	instanceRevision int
}

// Stream opens a stream to replica at addr. The peer's Config.Stream receives the other end.
func (t *Transport) Stream(ctx context.Context, replica uint64, addr string) (*Stream, error) {
	c, err := t.dial(ctx, replica, addr)
	if err != nil {
		return nil, err
	}
	c.skipRoundTripSamples.Store(true)
	s := &Stream{c: c, in: bufio.NewReaderSize(c.reader(), readBuffer)}
	if err := s.Send(nil); err != nil { // the first frame marks the connection as a stream
		c.Close()
		return nil, err
	}
	return s, nil
}

// serveStream converts an inbound message connection into a Stream, and runs Config.Stream on it.
func (t *Transport) serveStream(c *Conn, in *bufio.Reader) error {
	// This end now sends too, so it is tracked like a dialed connection, which Close and Disconnect also close.
	if !t.trackOutbound(c) {
		return ErrClosed
	}
	t.removeInbound(c.replica, c.raw)
	c.skipRoundTripSamples.Store(true)
	t.cfg.Stream(c.replica, &Stream{c: c, in: in})
	return nil
}

// Send sends a frame. It does not retain frame.
func (s *Stream) Send(frame []byte) error { return s.c.SendReliable(kindStream, frame) }

// Receive returns the next frame, which belongs to the caller.
func (s *Stream) Receive() ([]byte, error) {
	kind, payload, err := s.c.receive(s.in, s.payloadLimit, &s.buf)
	switch {
	case err != nil:
		return nil, err
	case kind != kindStream:
		return nil, errBadProtocol
	case !s.c.t.authorized(s.c.replica, s.c.diskID):
		return nil, errUnauthorized
	case len(payload) > maxRetainedBuffer: // too large to copy or to keep
		s.buf = nil
		return payload, nil
	}
	return slices.Clone(payload), nil
}

// SetReceiveLimit makes Receive fail on the header of a frame that is longer than limit bytes. It must not be called
// concurrently with Receive.
func (s *Stream) SetReceiveLimit(limit int) { s.limit = limit }

func (s *Stream) payloadLimit(kind Kind) int {
	if kind != kindStream {
		return maxHandshakeFrame
	}
	return cmp.Or(s.limit, MaxPayload)
}

// Close closes the stream and interrupts pending calls. It is idempotent.
func (s *Stream) Close() { s.c.Close() }
