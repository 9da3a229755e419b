package mux

import (
	"slices"
	"sync"
)

// messageOverhead is added to the size of each buffered message, so that Config.MaxUnread also limits empty messages.
const messageOverhead = 32

// A Stream is an ordered, bidirectional sequence of messages multiplexed over a Conn. It implements link.Stream.
type Stream struct {
	conn         *Conn
	id           uint64
	backpressure bool // Send blocks while the connection is congested, and must not be called concurrently

	// Guarded by conn.mu.
	messages      [][]byte // complete messages that Receive has not returned yet
	partial       []byte   // fragments of the next, incomplete message
	unread        int      // buffered bytes, counted against Config.MaxUnread
	closed        bool
	readable      sync.Cond // wakes Receive
	parked        bool      // Receive is blocked, so all earlier messages have been handled
	inlineHandler func(msg []byte) bool
	inHandler     bool // inlineHandler is running
}

// SetInlineHandler sets a handler that the Conn's reader goroutine calls for each message that arrives while Receive is
// blocked. This saves a context switch. The handler must not block, because it delays all streams, and must not retain
// the message. Messages that it does not handle are returned by Receive. Receive does not return while the handler
// runs.
func (s *Stream) SetInlineHandler(handle func(msg []byte) (handled bool)) {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	s.inlineHandler = handle
}

// Send implements link.Stream.
func (s *Stream) Send(msg []byte) error {
	c := s.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	for kind := byte(recordFragment); kind == recordFragment; {
		for s.backpressure && c.congestedLocked() && !s.closed {
			c.writable.Wait()
		}
		if s.closed {
			return ErrClosed
		}
		fragment := msg[:min(len(msg), maxFragmentSize)]
		if msg = msg[len(fragment):]; len(msg) == 0 {
			kind = recordFinalFragment
		}
		coalesce := c.shouldCoalesceLocked()
		c.enqueueLocked(record{kind: kind, id: s.id, payload: fragment})
		switch {
		case !s.backpressure && kind == recordFragment:
			// Without backpressure, Send may be called concurrently, so do not flush before the last fragment. A flush
			// releases the mutex, and another Send could then interleave its data with the fragments.
		case s.inlineHandler == nil, coalesce:
			// More data is likely to follow, so let it share the write. coalesce indicates concurrent senders. The lack
			// of a handler marks a stream that is still being set up, or that is relayed to another replica.
			c.flushAsyncLocked()
		default:
			c.flushLocked()
		}
	}
	return nil
}

// Receive implements link.Stream. If the peer has closed the stream, Receive first returns the buffered messages.
func (s *Stream) Receive() ([]byte, error) {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	for s.parked = true; s.inHandler || len(s.messages) == 0 && !s.closed; {
		s.readable.Wait()
	}
	s.parked = false
	if len(s.messages) == 0 {
		return nil, ErrClosed
	}
	msg := s.messages[0]
	s.messages[0], s.messages, s.unread = nil, s.messages[1:], s.unread-len(msg)-messageOverhead
	return msg, nil
}

// deliverLocked passes a data record to the inline handler or buffers it for Receive. It closes the stream if the
// buffer overflows. The caller must hold conn.mu, which is released while the handler runs.
func (s *Stream) deliverLocked(r record) {
	c := s.conn
	if r.kind == recordFinalFragment && s.partial == nil && s.inlineHandler != nil && s.parked && len(s.messages) == 0 {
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
	if r.kind == recordFinalFragment {
		s.messages, s.partial, s.unread = append(s.messages, slices.Clip(s.partial)), nil, s.unread+messageOverhead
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

// closeLocked discards the buffered messages, and queues a close record for the peer if the stream is still open.
func (s *Stream) closeLocked() {
	s.messages, s.partial = nil, nil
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
