package peer

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// A Conn carries messages one way, to one replica. Keepalives and acknowledgements come back.
type Conn struct {
	t       *Transport
	raw     net.Conn
	conn    net.Conn
	replica uint64

	// From the other's greeting.
	storage   Storage
	election  time.Duration
	keepalive bool // it sends and answers the frames of keepalive.go
	compact   bool // it reads Raft messages in their compact encoding
	verified  bool // its refusals count: see cluster.go

	welcomed bool // the handshake of a dial is complete; guarded by t.mu

	// bulk marks a Stream, or a connection with acknowledgements, such as a snapshot's. Its queue delays no Raft message, so its
	// round trip is not recorded.
	bulk atomic.Bool

	writing chan struct{} // has a token during a write. A mutex would stop simulated time while a write blocks
	scratch []byte
	acks    chan struct{}
	closed  chan struct{}
	close   sync.Once

	watchdog watchdog
}

// MaxUnacked is how many acknowledgements may be requested and not yet awaited.
const MaxUnacked = 2

func (t *Transport) newConn(raw net.Conn, replica uint64) *Conn {
	return &Conn{t: t, raw: raw, conn: raw, replica: replica,
		writing: make(chan struct{}, 1), acks: make(chan struct{}, MaxUnacked), closed: make(chan struct{})}
}

func (c *Conn) greeted(h *hello) {
	c.storage, c.election, c.keepalive, c.compact, c.verified = h.Storage, h.Election, h.keepalive, h.compact, h.verified
}

// Close ends the connection at once, which may lose messages that were sent. It is idempotent.
func (c *Conn) Close() {
	c.close.Do(func() {
		c.t.mu.Lock()
		delete(c.t.outbound, c)
		c.t.mu.Unlock()
		close(c.closed)
		c.watchdog.stop()
		_ = c.raw.Close()
	})
}

func (c *Conn) isClosed() bool {
	select {
	case <-c.closed:
		return true
	default:
		return false
	}
}

// Shutdown closes the connection once the receiver has handled all messages, or ctx has ended. After a plain Close, the
// receiver's next keepalive would reset the connection and discard what has not arrived. No other acknowledgement may be pending.
func (c *Conn) Shutdown(ctx context.Context) {
	defer c.Close()
	defer context.AfterFunc(ctx, c.Close)() // the request may block too
	if c.RequestAck() == nil {
		_ = c.AwaitAck(ctx)
	}
}

// Send writes one message, which may be lost. It does not keep payload.
func (c *Conn) Send(kind Kind, payload []byte) error {
	if c.t.cfg.Faults == nil {
		return c.write(kind, payload)
	}
	return c.t.cfg.Faults.Send(c.t.cfg.Self.Replica, c.replica, payload, func(p []byte) error { return c.write(kind, p) })
}

// SendAll writes one part of a stream of which all parts must arrive: what a
// test takes from it ends the connection.
func (c *Conn) SendAll(kind Kind, payload []byte) error {
	if f := c.t.cfg.Faults; f != nil {
		if err := f.SendStream(c.t.cfg.Self.Replica, c.replica); err != nil {
			return err
		}
	}
	if !c.t.talks(c.replica, c.storage) {
		return errSilenced
	}
	return c.write(kind, payload)
}

// RequestAck asks the receiver to confirm that it has handled everything that was sent so far. A write that succeeds
// says only that a buffer took the bytes. Releases up to 0652077 cannot be asked, and count as having confirmed.
func (c *Conn) RequestAck() error {
	if !c.keepalive {
		return nil
	}
	c.bulk.Store(true)
	return c.writeFrame(kindAck, nil)
}

// AwaitAck waits for the answer to the oldest RequestAck. It needs no timeout, since a silent connection is closed.
func (c *Conn) AwaitAck(ctx context.Context) error {
	if !c.keepalive {
		return nil
	}
	select {
	case <-c.acks:
		return nil
	case <-c.closed:
		return ErrClosed
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// readAcks reads what comes back, and closes the connection as soon as the other side has. Where an address goes with
// its process, as a pod's does, nobody is left to refuse what is written later.
func (c *Conn) readAcks() {
	defer c.Close()
	var buf []byte
	for in := c.reader(); ; {
		kind, payload, err := readFrame(in, maxGreeting, &buf)
		if err != nil {
			return
		}
		switch kind {
		case kindKeepalive:
			c.receiveStamps(payload)
		case kindAck:
			select {
			case c.acks <- struct{}{}:
			default: // nobody asked for it
			}
		}
	}
}

// receive returns the next message, or the other's refusal as an error.
func (c *Conn) receive(in io.Reader, buf *[]byte) (Kind, []byte, error) {
	for {
		kind, payload, err := readFrame(in, MaxPayload, buf)
		switch {
		case err != nil:
			return 0, nil, err
		case kind == kindRefuse:
			return 0, nil, c.t.refused(c.replica, payload, func(*Refusal) bool { return c.verified })
		case kind == kindAck: // the caller has handled all earlier messages
			c.bulk.Store(true)
			if err := c.writeFrame(kindAck, nil); err != nil {
				return 0, nil, err
			}
		case kind == kindKeepalive:
			c.receiveStamps(payload)
		default:
			return kind, payload, nil
		}
	}
}

func (c *Conn) write(kind Kind, payload []byte) error {
	if !c.t.passing() {
		return ErrClosed
	}
	if !c.t.talks(c.replica, c.storage) {
		return nil // lost; to dial anew would tell this replica nothing that the other does not tell it by itself
	}
	return c.writeFrame(kind, payload)
}

func (c *Conn) writeFrame(kind Kind, payload []byte) error {
	c.writing <- struct{}{}
	defer func() { <-c.writing }()
	return c.writeFrameLocked(kind, payload)
}

// writeFrameLocked is writeFrame for a caller that has the token of c.writing.
func (c *Conn) writeFrameLocked(kind Kind, payload []byte) error {
	err := writeFrame(deadlineWriter{c}, kind, payload, &c.scratch)
	if isTimeout(err) {
		c.Close() // part of the frame may have been written
	}
	return err
}

// A deadlineWriter gives each piece of a long message its own deadline, so that a slow path is not taken for a peer that
// has stopped reading.
type deadlineWriter struct{ c *Conn }

func (w deadlineWriter) Write(b []byte) (int, error) {
	timeout := w.c.t.base(writeTimeout)
	if !w.c.keepalive {
		timeout = w.c.t.base(legacyWrite)
	}
	sent := 0
	for {
		piece := b[sent:min(len(b), sent+pieceLen)]
		_ = w.c.raw.SetWriteDeadline(time.Now().Add(timeout))
		n, err := w.c.conn.Write(piece)
		sent += n
		if err != nil || sent == len(b) {
			return sent, err
		}
	}
}
