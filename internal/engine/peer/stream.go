package peer

import (
	"bufio"
	"context"
	"slices"
)

// A Stream carries frames between two replicas in both directions, whole and in order, until one end closes it. What
// a test takes from it ends it. One call of Receive may be under way at once.
type Stream struct {
	c   *Conn
	in  *bufio.Reader
	buf []byte
}

// Stream connects to replica at addr, whose Config.Stream is given the other end.
func (t *Transport) Stream(ctx context.Context, replica uint64, addr string) (*Stream, error) {
	c, err := t.dial(ctx, replica, addr)
	if err != nil {
		return nil, err
	}
	c.bulk.Store(true)
	s := &Stream{c: c, in: bufio.NewReaderSize(c.reader(), readBuffer)}
	if err := s.Send(nil); err != nil { // which says what the connection is for
		c.Close()
		return nil, err
	}
	return s, nil
}

// follow serves the other end of a stream, over a connection that is no longer one for messages.
func (t *Transport) follow(c *Conn, in *bufio.Reader) error {
	if !t.adopt(c) {
		return ErrClosed
	}
	t.discharge(c.replica, c.raw)
	c.bulk.Store(true)
	t.cfg.Stream(c.replica, &Stream{c: c, in: in})
	return nil
}

// Send sends a frame. It does not keep it.
func (s *Stream) Send(frame []byte) error { return s.c.SendAll(kindStream, frame) }

// Receive returns the next frame, which belongs to the caller.
func (s *Stream) Receive() ([]byte, error) {
	kind, payload, err := s.c.receive(s.in, &s.buf)
	switch {
	case err != nil:
		return nil, err
	case kind != kindStream:
		return nil, errForeign
	case !s.c.t.talks(s.c.replica, s.c.storage):
		return nil, errSilenced
	}
	return slices.Clone(payload), nil
}

// Close ends the stream, and the calls that are under way. It is idempotent.
func (s *Stream) Close() { s.c.Close() }
