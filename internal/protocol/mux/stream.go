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
	messages  [][]byte // complete messages that the receiver has not taken yet
	partial   []byte   // fragments of the next, incomplete message
	unread    int      // buffered bytes, counted against Config.MaxUnread
	closed    bool
	readable  sync.Cond // wakes Receive
	consumer  Consumer  // nil while messages are read with Receive
	parked    bool      // the consumer is idle, so all earlier messages have been handled
	inHandler bool      // the consumer's TryHandle is running
	owesReply bool      // the last message received was deferrable, and nothing was sent since
}

// Send implements link.Stream.
func (s *Stream) Send(msg []byte) error {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	return s.sendLocked(msg, true /* mayWrite */)
}

// TrySend is like Send, but reports false instead of blocking or failing.
func (s *Stream) TrySend(msg []byte) bool {
	c := s.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	mayWrite := c.isDialer() // the accepting end's writes may block
	return s.hasRoomLocked(msg) && s.sendLocked(msg, mayWrite) == nil
}

// hasRoomLocked reports whether msg can be queued at once, as one record.
func (s *Stream) hasRoomLocked(msg []byte) bool {
	return !s.closed && len(msg) <= maxFragmentSize && !s.conn.congestedLocked()
}

func (s *Stream) sendLocked(msg []byte, mayWrite bool) error {
	c := s.conn
	if s.deferReplyLocked(msg) {
		return nil
	}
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
		case s.consumer == nil, coalesce, !mayWrite:
			// More data is likely to follow, so let it share the write. coalesce indicates concurrent senders. The lack
			// of a consumer marks a stream that is still being set up.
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
	for len(s.messages) == 0 && !s.closed {
		s.readable.Wait()
	}
	if len(s.messages) == 0 {
		return nil, ErrClosed
	}
	return s.popLocked(), nil
}

func (s *Stream) popLocked() []byte {
	msg := s.messages[0]
	s.messages[0], s.messages, s.unread = nil, s.messages[1:], s.unread-len(msg)-messageOverhead
	return msg
}

// wakeLocked tells the receiver that there is a message or that the stream has closed.
func (s *Stream) wakeLocked() {
	switch {
	case s.consumer == nil:
		s.readable.Signal()
	case s.parked && !s.inHandler:
		s.parked = false
		go s.consumeBuffered() // not Config.Go, since the consumer must learn of the end even after the node has stopped
	}
}

// deliverLocked passes a data record to an idle consumer, or buffers it. It closes the stream if the buffer overflows.
// The caller must hold conn.mu, which is released while the consumer runs.
func (s *Stream) deliverLocked(r record) {
	c := s.conn
	if r.kind != recordFragment && s.partial == nil && s.parked {
		s.inHandler = true
		c.mu.Unlock()
		handled := s.consumer.TryHandle(r.payload)
		c.mu.Lock()
		if s.inHandler = false; s.closed {
			s.wakeLocked()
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
	if r.kind != recordFragment {
		s.messages, s.partial, s.unread = append(s.messages, slices.Clip(s.partial)), nil, s.unread+messageOverhead
		s.wakeLocked()
	}
}

// Close implements link.Stream.
func (s *Stream) Close() {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	s.closeLocked()
	s.conn.flushLocked()
}

// finishLocked closes a stream that is no longer served, and frees its place among Config.MaxStreams.
func (s *Stream) finishLocked() {
	if !s.conn.isDialer() {
		s.conn.serving--
	}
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
	s.setOwesReplyLocked(false)
	s.wakeLocked()
	c.writable.Broadcast()
	if delete(c.streams, s.id); len(c.streams) == 0 && c.idleTimer != nil && !c.closed {
		c.idleTimer.Reset(c.cfg.IdleTimeout)
	}
}
