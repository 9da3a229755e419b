package mux

import (
	"slices"
	"sync"
)

// frameCost is what a waiting frame counts for beside its bytes, so that empty ones are bounded too.
const frameCost = 32

// A Stream is one of those of a Conn. It implements link.Stream.
type Stream struct {
	conn         *Conn
	id           uint64
	backpressure bool

	// The mutex of conn guards all below.
	frames  [][]byte // not received yet
	partial []byte   // of the frame after them
	unread  int
	ended   bool
	ready   sync.Cond // signals the receiver
	parked  bool      // Receive waits, so all earlier frames were acted on
	inline  func(frame []byte) bool
	hearing bool // inline runs
}

// Inline has hear called in the goroutine that reads the link, for each frame that arrives while Receive waits. That saves
// a hand-over. hear must not wait, since it delays all streams, and must not keep the frame. Receive returns the frames that
// it declines, and does not return while it runs.
func (s *Stream) Inline(hear func(frame []byte) (taken bool)) {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	s.inline = hear
}

// Send implements link.Stream.
func (s *Stream) Send(frame []byte) error {
	c := s.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	for kind := byte(recordPart); kind == recordPart; {
		for s.backpressure && c.congestedLocked() && !s.ended {
			c.room.Wait()
		}
		if s.ended {
			return ErrClosed
		}
		part := frame[:min(len(frame), maxPart)]
		if frame = frame[len(part):]; len(frame) == 0 {
			kind = recordLast
		}
		crowded := c.crowdedLocked()
		c.queueLocked(record{kind: kind, id: s.id, payload: part})
		switch {
		case !s.backpressure && kind == recordPart: // a flush releases the mutex, and another Send could come between the parts
		case s.inline == nil, crowded: // a handshake, a relay or many callers: more is likely to follow
			c.flushAsideLocked()
		default:
			c.flushLocked()
		}
	}
	return nil
}

// Receive implements link.Stream. If the other end has closed the stream, it first returns what came before.
func (s *Stream) Receive() ([]byte, error) {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	for s.parked = true; s.hearing || len(s.frames) == 0 && !s.ended; {
		s.ready.Wait()
	}
	s.parked = false
	if len(s.frames) == 0 {
		return nil, ErrClosed
	}
	frame := s.frames[0]
	s.frames[0], s.frames, s.unread = nil, s.frames[1:], s.unread-len(frame)-frameCost
	return frame, nil
}

func (s *Stream) deliverLocked(r record) {
	c := s.conn
	if r.kind == recordLast && s.partial == nil && s.inline != nil && s.parked && len(s.frames) == 0 {
		hear := s.inline
		s.hearing = true
		c.mu.Unlock()
		taken := hear(r.payload)
		c.mu.Lock()
		if s.hearing = false; s.ended {
			s.ready.Signal()
		}
		if taken || s.ended {
			return
		}
	}
	if s.unread += len(r.payload); s.unread > c.cfg.MaxUnread {
		s.closeLocked()
		return
	}
	s.partial = append(s.partial, r.payload...)
	if r.kind == recordLast {
		s.frames, s.partial, s.unread = append(s.frames, slices.Clip(s.partial)), nil, s.unread+frameCost
		s.ready.Signal()
	}
}

// Close implements link.Stream.
func (s *Stream) Close() {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	s.closeLocked()
	s.conn.flushLocked()
}

func (s *Stream) closeLocked() {
	s.frames, s.partial = nil, nil
	if !s.ended {
		s.conn.askLocked(record{kind: recordClose, id: s.id})
		s.endLocked()
	}
}

func (s *Stream) endLocked() {
	c := s.conn
	s.ended = true
	s.ready.Signal()
	c.room.Broadcast()
	if delete(c.streams, s.id); len(c.streams) == 0 && c.idle != nil && !c.closed {
		c.idle.Reset(c.cfg.IdleTimeout)
	}
}
