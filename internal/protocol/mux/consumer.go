package mux

import "github.com/quorumlock/quorumlock/internal/link"

// A Consumer handles the messages of a stream, one at a time and in order. Unlike a loop around Receive, it needs no
// goroutine while the stream is idle, which matters to a replica with thousands of streams.
type Consumer interface {
	// TryHandle runs in the goroutine that reads the connection, so it must not block, and must not retain msg. If it
	// returns false, the message is passed to Handle.
	TryHandle(msg []byte) (handled bool)
	// Handle may block. An error ends the stream.
	Handle(msg []byte) error
	// Ended is called once, after all other calls, with the reason why the stream has ended. It may block.
	Ended(err error)
}

// Consume passes the remaining messages of a link to c. If the link is a Stream, Consume returns once it has passed on
// the buffered ones, and Receive must not be called again. Any other link needs a reader, so Consume returns only after
// c.Ended.
func Consume(l link.Stream, c Consumer) {
	if s, ok := l.(*Stream); ok {
		s.conn.mu.Lock()
		s.consumer = c
		s.conn.mu.Unlock()
		s.consumeBuffered()
		return
	}
	for {
		msg, err := l.Receive()
		if err == nil {
			err = c.Handle(msg)
		}
		if err != nil {
			c.Ended(err)
			return
		}
	}
}

// consumeBuffered passes the buffered messages to the consumer, and then parks it or tells it of the stream's end. It
// runs only while s.parked is false, so its calls never overlap.
func (s *Stream) consumeBuffered() {
	c := s.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	var err error
	for len(s.messages) > 0 && err == nil {
		msg := s.popLocked()
		c.mu.Unlock()
		err = s.consumer.Handle(msg)
		c.mu.Lock()
	}
	switch {
	case err != nil:
	case s.closed:
		err = ErrClosed
	default:
		s.messages, s.parked = nil, true
		return
	}
	c.mu.Unlock()
	s.consumer.Ended(err)
	c.mu.Lock()
	s.finishLocked()
}
