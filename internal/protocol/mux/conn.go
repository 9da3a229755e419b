package mux

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/protocol"
)

// ErrClosed is returned once a stream or its link has ended.
var ErrClosed = errors.New("quorumlock: link closed")

// A Config connects a Conn to its link.
type Config struct {
	// Send writes a frame to the link. It is called once at a time, and does not keep the frame.
	Send func(frame []byte) error
	// Contended reports whether somebody else writes to the link, behind whom Send could wait. It may be nil.
	Contended func() bool
	// Close ends the link, and a Send that is under way.
	Close func()
	// Go runs a function in a goroutine that the node waits for. It reports false if the node has ended.
	Go func(func()) bool

	// Accept serves a stream, which ends when it returns. It is nil at the dialling end.
	Accept func(*Stream)
	// MaxStreams bounds the calls of Accept that run at once. Further streams are closed.
	MaxStreams int
	// MaxUnread bounds the bytes that wait for the receiver of one stream.
	MaxUnread int

	// MayYield reports whether a yield is cheap in this process. If so, concurrent callers yield to share a write. It may be nil.
	MayYield func() bool
	// IdleTimeout ends a link that has had no stream for so long. Zero keeps it.
	IdleTimeout time.Duration
}

// A Conn is one end of a link that carries streams. Whoever reads the link passes its frames to Deliver, and calls Close
// when it ends.
type Conn struct {
	cfg Config

	mu      sync.Mutex
	streams map[uint64]*Stream
	lastID  uint64
	serving int         // calls of Accept
	asked   time.Time   // when the oldest open or close was queued after which nothing was heard; zero for none
	idle    *time.Timer // runs while there is no stream
	closed  bool
	outbox
}

// New returns an end of a link.
func New(cfg Config) *Conn {
	c := &Conn{cfg: cfg, streams: make(map[uint64]*Stream)}
	c.room.L = &c.mu
	if cfg.IdleTimeout > 0 {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.idle = time.AfterFunc(cfg.IdleTimeout, c.closeIfIdle)
	}
	return c
}

func (c *Conn) dials() bool { return c.cfg.Accept == nil }

// Open opens a stream, which the other end learns of with its first frame. With backpressure, its Send waits while the link
// is congested. Without, Send may be called from several goroutines and from an inline receiver, and the caller bounds what
// it has in flight.
func (c *Conn) Open(backpressure bool) (*Stream, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, ErrClosed
	}
	c.lastID++
	c.askLocked(record{kind: recordOpen, id: c.lastID})
	return c.addLocked(c.lastID, backpressure), nil
}

func (c *Conn) addLocked(id uint64, backpressure bool) *Stream {
	s := &Stream{conn: c, id: id, backpressure: backpressure}
	s.ready.L = &c.mu
	c.streams[id] = s
	return s
}

// askLocked queues a record that the accepting end acknowledges.
func (c *Conn) askLocked(r record) {
	if c.queueLocked(r); c.dials() && c.asked.IsZero() {
		c.asked = time.Now()
	}
}

// Silence returns for how long the other end has owed an acknowledgement and said nothing.
func (c *Conn) Silence() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.asked.IsZero() {
		return 0
	}
	return time.Since(c.asked)
}

// Serve reads a link that has only streams, until it or ctx ends.
func (c *Conn) Serve(ctx context.Context, receive func() ([]byte, error)) {
	defer c.Close()
	defer context.AfterFunc(ctx, c.Close)()
	for {
		frame, err := receive()
		if err != nil || !protocol.IsStreams(frame) {
			return
		}
		if _, err := c.Deliver(frame); err != nil {
			return
		}
	}
}

// Deliver acts on a frame of the link that begins with protocol.FrameStreams, and returns how many records it had. Calls do
// not overlap. What is sent meanwhile shares one write. After an error the caller ends the link.
//
// At the dialling end Deliver never waits for a write. So one end always reads, and full socket buffers cannot deadlock the two.
func (c *Conn) Deliver(frame []byte) (records int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.asked, c.unanswered, c.corked = time.Time{}, 0, true
	opened := c.lastID
	for rest := frame[1:]; len(rest) > 0 && err == nil && !c.closed; records++ {
		var r record
		if r, rest, err = cutRecord(rest); err == nil {
			err = c.deliverLocked(r)
		}
	}
	c.corked = false
	if c.dials() || c.lastID != opened { // the new stream's first frames may share the write
		c.flushAsideLocked()
	} else {
		c.flushLocked()
	}
	for !c.dials() && c.congestedLocked() && !c.closed { // or a peer that reads nothing would pile up acknowledgements
		c.room.Wait()
	}
	return records, err
}

func (c *Conn) deliverLocked(r record) error {
	s := c.streams[r.id] // nil if this end has closed it
	switch r.kind {
	case recordOpen:
		if c.dials() || r.id <= c.lastID {
			return errRecord
		}
		c.lastID = r.id
		c.queueLocked(record{kind: recordAck})
		c.acceptLocked(c.addLocked(r.id, true))
	case recordPart, recordLast:
		if s != nil {
			s.deliverLocked(r)
		}
	case recordClose:
		if !c.dials() {
			c.queueLocked(record{kind: recordAck})
		}
		if s != nil {
			s.endLocked()
		}
	case recordAck:
		c.window.ack()
	default:
		return errRecord
	}
	return nil
}

func (c *Conn) acceptLocked(s *Stream) {
	if c.serving >= c.cfg.MaxStreams {
		s.closeLocked()
		return
	}
	c.serving++
	c.goLocked(func() {
		c.cfg.Accept(s)
		c.mu.Lock()
		c.serving--
		c.mu.Unlock()
		s.Close()
	})
}

// goLocked starts a goroutine, or closes the link if the node has ended.
func (c *Conn) goLocked(f func()) {
	c.mu.Unlock() // Go takes the node's mutex
	started := c.cfg.Go(f)
	if !started {
		c.Close()
	}
	c.mu.Lock()
}

// Closed reports whether the link has ended.
func (c *Conn) Closed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

// Close ends the link and all its streams. It is idempotent.
func (c *Conn) Close() { c.closeIf(func() bool { return true }) }

func (c *Conn) closeIfIdle() { c.closeIf(func() bool { return len(c.streams) == 0 }) }

func (c *Conn) closeIf(due func() bool) {
	c.mu.Lock()
	if c.closed || !due() {
		c.mu.Unlock()
		return
	}
	c.closed, c.frames = true, nil
	c.room.Broadcast()
	for _, s := range c.streams {
		s.endLocked()
	}
	if c.idle != nil {
		c.idle.Stop()
	}
	c.mu.Unlock()
	c.cfg.Close()
}
