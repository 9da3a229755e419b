package mux

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/protocol"
)

// ErrClosed is returned after a stream or its link has been closed.
var ErrClosed = errors.New("quorumlock: link closed")

// A Config attaches a Conn to its link, the underlying framed connection.
type Config struct {
	// Send writes a frame to the link. Calls never overlap. Send must not retain the frame.
	Send func(frame []byte) error
	// LinkBusy reports whether code outside this Conn is writing to the link, so that Send could block. It may be nil.
	LinkBusy func() bool
	// Close closes the link and interrupts any Send in progress.
	Close func()
	// Go runs a function in a new goroutine. The node (the client or replica that owns the link) waits for that
	// goroutine at shutdown. Go reports false if the node has stopped.
	Go func(func()) bool

	// Accept serves an incoming stream, which is closed when Accept returns, unless Accept has passed it to Consume. It
	// is nil at the dialing end.
	Accept func(*Stream)
	// MaxStreams limits the number of streams that are served at once. Further streams are closed.
	MaxStreams int
	// MaxUnread limits the bytes buffered for the receiver of one stream.
	MaxUnread int

	// GoschedIsCheap reports whether runtime.Gosched would return quickly in this process. If so, the writer calls it
	// first, so that concurrent senders share a write. It may be nil.
	GoschedIsCheap func() bool
	// IdleTimeout closes a link that has had no streams for this long. Zero disables the timeout.
	IdleTimeout time.Duration
	// AckDelay is how long the acknowledgment of an open may wait to share a write with the stream's first reply.
	AckDelay time.Duration
	// ReplyDelay is how long the reply to a deferrable message waits for the replies to the others. IsReply recognizes
	// such a reply. If it is nil, no message waits.
	ReplyDelay time.Duration
	IsReply    func(msg []byte) bool
	// OnAnswer is called at the dialing end with the final value of AckWait, when a frame ends that wait. It must not block or
	// use the Conn. It may be nil.
	OnAnswer func(waited time.Duration)
}

// A Conn is one end of a multiplexed connection. The goroutine that reads the link must pass its frames to Deliver, and
// call Close when the link closes.
type Conn struct {
	cfg Config

	mu           sync.Mutex
	streams      map[uint64]*Stream
	lastID       uint64
	serving      int         // number of accepted streams whose Accept call or Consumer has not finished
	ackWaitStart time.Time   // when an open or close began to await its ack; zero if none does, or if a frame has arrived since
	idleTimer    *time.Timer // runs while there is no stream
	closed       bool
	outbox
	deferral
}

// New returns a Conn for one end of a link.
func New(cfg Config) *Conn {
	c := &Conn{cfg: cfg, streams: make(map[uint64]*Stream)}
	c.writable.L = &c.mu
	if cfg.IdleTimeout > 0 {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.idleTimer = time.AfterFunc(cfg.IdleTimeout, c.closeIfIdle)
	}
	return c
}

func (c *Conn) isDialer() bool { return c.cfg.Accept == nil }

// Open opens a stream. The peer learns of the stream with the first Stream.Send. With backpressure, Stream.Send blocks
// while the link is congested. Without backpressure, Stream.Send may be called concurrently and from
// Consumer.TryHandle, and the caller must limit the data in flight.
func (c *Conn) Open(backpressure bool) (*Stream, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, ErrClosed
	}
	c.lastID++
	c.enqueueControlLocked(record{kind: recordOpen, id: c.lastID})
	return c.addLocked(c.lastID, backpressure), nil
}

func (c *Conn) addLocked(id uint64, backpressure bool) *Stream {
	s := &Stream{conn: c, id: id, backpressure: backpressure}
	s.readable.L = &c.mu
	c.streams[id] = s
	return s
}

// enqueueControlLocked queues an open or close record, which the accepting end acknowledges. The caller must hold c.mu.
func (c *Conn) enqueueControlLocked(r record) {
	if c.enqueueLocked(r); c.isDialer() && c.ackWaitStart.IsZero() {
		c.ackWaitStart = time.Now()
	}
}

// Ping asks the accepting end for an acknowledgment. See AckWait.
func (c *Conn) Ping() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.enqueueControlLocked(ping)
	c.flushLocked()
}

// AckWait returns how long this end has waited for an acknowledgment without receiving any frame, or 0 if it is not
// waiting.
func (c *Conn) AckWait() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ackWaitStart.IsZero() {
		return 0
	}
	return time.Since(c.ackWaitStart)
}

// Serve runs the read loop of a link that carries only streams, until the link closes or ctx is done.
func (c *Conn) Serve(ctx context.Context, receive func() ([]byte, error)) {
	defer c.Close()
	defer context.AfterFunc(ctx, c.Close)()
	for {
		frame, err := receive()
		if err != nil || !protocol.IsStreamsFrame(frame) {
			return
		}
		if _, err := c.Deliver(frame); err != nil {
			return
		}
	}
}

// Deliver handles a received frame that starts with protocol.FrameStreams, and returns the number of records in it.
// Calls must not overlap. Records that are sent during the call are coalesced into one write. After an error, the
// caller must close the link.
//
// At the dialing end, Deliver never blocks on a write. One end therefore always reads, and full socket buffers cannot
// cause a deadlock.
func (c *Conn) Deliver(frame []byte) (records int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.ackWaitStart.IsZero() && c.cfg.OnAnswer != nil {
		c.cfg.OnAnswer(time.Since(c.ackWaitStart))
	}
	c.ackWaitStart, c.sentSinceRecv, c.corked = time.Time{}, 0, true
	for rest := frame[1:]; len(rest) > 0 && err == nil && !c.closed; records++ {
		var r record
		if r, rest, err = cutRecord(rest); err == nil {
			err = c.deliverLocked(r)
		}
	}
	c.corked = false
	if c.isDialer() { // which must not block
		c.flushAsyncLocked()
	} else {
		c.flushLocked()
	}
	for !c.isDialer() && c.congestedLocked() && !c.closed { // otherwise acks would pile up for a peer that does not read
		c.writable.Wait()
	}
	return records, err
}

func (c *Conn) deliverLocked(r record) error {
	s := c.streams[r.id] // nil if this end has closed the stream
	switch r.kind {
	case recordOpen:
		if c.isDialer() || r.id <= c.lastID {
			return errBadRecord
		}
		c.lastID = r.id
		c.enqueueWithinLocked(record{kind: recordAck}, c.cfg.AckDelay)
		c.acceptLocked(c.addLocked(r.id, true /* backpressure */))
	case recordFragment, recordFinalFragment, recordDeferrable:
		if s != nil {
			s.setOwesReplyLocked(r.kind == recordDeferrable && c.cfg.IsReply != nil)
			s.deliverLocked(r)
		}
	case recordClose:
		if !c.isDialer() {
			c.enqueueLocked(record{kind: recordAck})
		}
		if s != nil {
			s.markClosedLocked()
		}
	case recordAck:
		c.sentBytes.ack() // an ack also shows that the peer has read all bytes up to that open or close
	default:
		return errBadRecord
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
		defer c.mu.Unlock()
		if s.consumer == nil {
			s.finishLocked()
		}
	})
}

// goLocked starts a goroutine, or closes the link if the node has stopped. The caller must hold c.mu, which is released
// temporarily.
func (c *Conn) goLocked(f func()) {
	c.mu.Unlock() // Go acquires the node's mutex
	started := c.cfg.Go(f)
	if !started {
		c.Close()
	}
	c.mu.Lock()
}

// Closed reports whether the link has been closed.
func (c *Conn) Closed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

// Close closes the link and all its streams. It is idempotent.
func (c *Conn) Close() { c.closeIf(func() bool { return true }) }

func (c *Conn) closeIfIdle() { c.closeIf(func() bool { return len(c.streams) == 0 }) }

func (c *Conn) closeIf(cond func() bool) {
	c.mu.Lock()
	if c.closed || !cond() {
		c.mu.Unlock()
		return
	}
	c.closed, c.frames = true, nil
	c.resetDeferralLocked()
	c.writable.Broadcast()
	for _, s := range c.streams {
		s.markClosedLocked()
	}
	if c.idleTimer != nil {
		c.idleTimer.Stop()
	}
	c.mu.Unlock()
	c.cfg.Close()
}
