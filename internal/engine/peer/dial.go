package peer

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"time"
)

// A DialError keeps the cause of a failed dial apart from the replica and its address, which a report may have named already.
type DialError struct {
	replica uint64
	addr    string
	Err     error
}

func (e *DialError) Error() string {
	return fmt.Sprintf("peer: replica %d at %s: %v", e.replica, e.addr, e.Err)
}
func (e *DialError) Unwrap() error { return e.Err }

// Dial connects to replica at addr. The error is a *Refusal when the other will
// not talk to this replica, or this one not to the other.
func (t *Transport) Dial(ctx context.Context, replica uint64, addr string) (*Conn, error) {
	c, err := t.dial(ctx, replica, addr)
	if err != nil {
		if reproach(err) && t.trouble.first(err.Error()) {
			t.cfg.Logger.Warn("cannot connect", "replica", replica, "err", err)
		}
		return nil, err
	}
	if !t.spawn(c.readAcks) {
		c.Close()
		return nil, ErrClosed
	}
	return c, nil
}

// dial returns a connection that nobody reads yet.
func (t *Transport) dial(ctx context.Context, replica uint64, addr string) (c *Conn, err error) {
	begun := time.Now()
	defer func() { t.trouble.dialled(replica, begun, err) }()
	if err := t.checkDial(replica); err != nil {
		return nil, err
	}
	if addr == "" {
		return nil, fmt.Errorf("peer: dial replica %d: unknown address", replica)
	}
	c, err = race[*Conn]{discard: (*Conn).Close, handshake: func(ctx context.Context, raw net.Conn) (*Conn, error) {
		c := t.newConn(raw, replica)
		if !t.adopt(c) {
			return nil, ErrClosed
		}
		if err := c.introduce(ctx, addr); err != nil {
			c.Close()
			return nil, err
		}
		return c, nil
	}}.run(ctx, t, addr)
	if err != nil {
		return nil, &DialError{replica, addr, err}
	}
	t.mu.Lock()
	t.welcomed[replica], c.welcomed = true, true
	t.mu.Unlock()
	c.watch()
	return c, nil
}

// introduce does the dialler's half of the handshake.
func (c *Conn) introduce(ctx context.Context, addr string) error {
	t := c.t
	conn, err := t.secure(ctx, c.raw, c.replica)
	if err != nil {
		return err
	}
	c.conn = conn
	// In TLS 1.3 it is only now that the other side judges our certificate. What
	// it says of that can be read although it takes no greeting any more.
	greeting, err := t.hello(c.replica, addr)
	if err != nil {
		return err
	}
	greeted := time.Now()
	sent := writeFrame(conn, kindHello, greeting, &c.scratch)
	var buf []byte
	kind, payload, err := readFrame(conn, maxGreeting, &buf)
	switch {
	case cmp.Or(err, sent) != nil:
		return declined(cmp.Or(err, sent))
	case kind == kindRefuse:
		return t.refused(c.replica, payload, func(r *Refusal) bool { return t.verifyRefusal(r, c.raw.RemoteAddr().String()) })
	case kind != kindWelcome:
		return errForeign
	}
	h, err := t.examine(conn, payload, c, addr)
	if err != nil {
		t.refuse(conn, &h, err)
		return err
	}
	t.hearGossip(&h, greeted)
	c.greeted(&h)
	return nil
}

// adopt registers c, so that Close and Cut end it.
func (t *Transport) adopt(c *Conn) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return false
	}
	t.outbound[c] = struct{}{}
	return true
}
