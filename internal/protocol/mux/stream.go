package mux

import (
	"slices"
	"sync"
)

// frameOverhead is added to the size of each buffered frame, so that Config.MaxUnread also limits empty frames.
const frameOverhead = 32

// A Stream is an ordered, bidirectional sequence of frames multiplexed over a Conn. It implements link.Stream.
type Stream struct {
	conn         *Conn
	id           uint64
	backpressure bool // Send blocks while the connection is congested

	// Guarded by conn.mu.
	frames        [][]byte // complete frames that Receive has not returned yet
	partial       []byte   // fragments of the next, incomplete frame
	unread        int      // buffered bytes, counted against Config.MaxUnread
	closed        bool
	readable      sync.Cond // wakes Receive
	parked        bool      // Receive is blocked, so all earlier frames have been handled
	inlineHandler func(frame []byte) bool
	inHandler     bool // inlineHandler is running
}

// SetInlineHandler sets a handler that the Conn's reader goroutine calls for each frame that arrives while Receive is
// blocked. This saves a context switch. The handler must not block, because it delays all streams, and must not retain
// the frame. Frames that it does not handle are returned by Receive. Receive does not return while the handler runs.
func (s *Stream) SetInlineHandler(handle func(frame []byte) (handled bool)) {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	s.inlineHandler = handle
}

// Send implements link.Stream.
func (s *Stream) Send(frame []byte) error {
	c := s.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	for kind := byte(recordPart); kind == recordPart; {
		for s.backpressure && c.congestedLocked() && !s.closed {
			c.writable.Wait()
		}
		if s.closed {
			return ErrClosed
		}
		part := frame[:min(len(frame), maxPartSize)]
		if frame = frame[len(part):]; len(frame) == 0 {
			kind = recordLast
		}
		coalesce := c.shouldCoalesceLocked()
		c.enqueueLocked(record{kind: kind, id: s.id, payload: part})
		switch {
		case !s.backpressure && kind == recordPart:
			// Do not flush before the last fragment. A flush releases the mutex, so a concurrent Send could interleave
			// its data with the fragments.
		case s.inlineHandler == nil, coalesce:
			// More data is likely to follow, so let it share the write. A stream has no inline handler during its
			// handshake, or if its frames are relayed to another replica. coalesce indicates concurrent senders.
			c.flushAsyncLocked()
		default:
			c.flushLocked()
		}
	}
	return nil
}

// Receive implements link.Stream. If the peer has closed the stream, Receive first returns the buffered frames.
func (s *Stream) Receive() ([]byte, error) {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	for s.parked = true; s.inHandler || len(s.frames) == 0 && !s.closed; {
		s.readable.Wait()
	}
	s.parked = false
	if len(s.frames) == 0 {
		return nil, ErrClosed
	}
	frame := s.frames[0]
	s.frames[0], s.frames, s.unread = nil, s.frames[1:], s.unread-len(frame)-frameOverhead
	return frame, nil
}

// deliverLocked passes a data record to the inline handler or buffers it for Receive. It closes the stream if the
// buffer overflows. The caller must hold conn.mu, which is released while the handler runs.
func (s *Stream) deliverLocked(r record) {
	c := s.conn
	if r.kind == recordLast && s.partial == nil && s.inlineHandler != nil && s.parked && len(s.frames) == 0 {
		handle := s.inlineHandler
		s.inHandler = true
		c.mu.Unlock()
		handled := handle(r.payload)
		c.mu.Lock()
		if s.inHandler = false; s.closed {
			s.readable.Signal()
		}
		if handled || s.closed {
			return
		}
	}
	if s.unread += len(r.payload); s.unread > c.cfg.MaxUnread {
		s.closeLocked()
		return
	}
	s.partial = append(s.partial, r.payload...)
	if r.kind == recordLast {
		s.frames, s.partial, s.unread = append(s.frames, slices.Clip(s.partial)), nil, s.unread+frameOverhead
		s.readable.Signal()
	}
}

// Close implements link.Stream.
func (s *Stream) Close() {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	s.closeLocked()
	s.conn.flushLocked()
}

// closeLocked discards the buffered frames, and queues a close record for the peer if the stream is still open.
func (s *Stream) closeLocked() {
	s.frames, s.partial = nil, nil
	if !s.closed {
		s.conn.enqueueControlLocked(record{kind: recordClose, id: s.id})
		s.markClosedLocked()
	}
}

// markClosedLocked wakes the stream's senders and receiver and removes it from the Conn, without notifying the peer.
func (s *Stream) markClosedLocked() {
	c := s.conn
	s.closed = true
	s.readable.Signal()
	c.writable.Broadcast()
	if delete(c.streams, s.id); len(c.streams) == 0 && c.idleTimer != nil && !c.closed {
		c.idleTimer.Reset(c.cfg.IdleTimeout)
	}
}
