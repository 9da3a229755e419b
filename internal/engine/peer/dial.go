package peer

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"time"
)

// A DialError describes a failed dial. Err holds the cause alone, for reports that already name the replica and its
// address.
type DialError struct {
	replica uint64
	addr    string
	at      time.Time
	Err     error
}

func (e *DialError) Error() string {
	return fmt.Sprintf("peer: replica %d at %s: %v", e.replica, e.addr, e.Err)
}
func (e *DialError) Unwrap() error { return e.Err }

// FailedAt returns when the dial failed. A failure is remembered for a while, so a report must say how old it is.
func (e *DialError) FailedAt() time.Time { return e.at }

// Dial connects to replica at addr and performs the handshake. The error wraps a *Rejection if either side rejects the
// other.
func (t *Transport) Dial(ctx context.Context, replica uint64, addr string) (*Conn, error) {
	c, err := t.dial(ctx, replica, addr)
	if err != nil {
		if isIdentityError(err) && t.failures.shouldLog(err.Error()) {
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

// dial is like Dial, but does not start a goroutine that reads from the connection.
func (t *Transport) dial(ctx context.Context, replica uint64, addr string) (c *Conn, err error) {
	started := time.Now()
	defer func() { t.failures.recordDial(replica, started, err) }()
	if err := t.injectedDialError(replica); err != nil {
		return nil, err
	}
	if addr == "" {
		return nil, fmt.Errorf("peer: dial replica %d: unknown address", replica)
	}
	// Dial the DNS records of addr in parallel. The first connection to complete its handshake wins.
	c, err = dialRace[*Conn]{closeLoser: (*Conn).Close, verifyLeaf: t.verifierFor(replica), handshake: func(ctx context.Context, raw, conn net.Conn) (*Conn, error) {
		c := t.newConn(raw, replica)
		c.conn = conn
		if !t.trackOutbound(c) {
			return nil, ErrClosed
		}
		if err := c.clientHandshake(ctx, addr); err != nil {
			c.Close()
			return nil, err
		}
		return c, nil
	}}.run(ctx, t, addr)
	if err != nil {
		return nil, &DialError{replica, addr, time.Now(), err}
	}
	t.mu.Lock()
	t.acceptedBy[replica], c.outboundEstablished = true, true
	t.mu.Unlock()
	c.startWatchdog()
	return c, nil
}

// clientHandshake performs the dialer's side of the handshake: the exchange of hellos (identity messages). The peer's
// hello is called a welcome. It also says how long ago the peer last heard from each other replica.
func (c *Conn) clientHandshake(ctx context.Context, addr string) error {
	t, conn := c.t, c.conn
	encoded, err := t.encodeHello(ctx, c.replica, addr)
	if err != nil {
		return err
	}
	helloSentAt := time.Now()
	kind, payload, err := exchangeFrames(conn, kindHello, encoded)
	switch {
	case err != nil:
		return err
	case kind == kindReject:
		return t.handleRejection(c.replica, payload, t.trustsRejection)
	case kind != kindWelcome:
		return errBadProtocol
	}
	h, err := t.checkHello(ctx, conn, payload, c, addr)
	if err != nil {
		t.sendRejection(conn, &h, err)
		return err
	}
	t.recordGossipedLastContacts(&h, helloSentAt)
	c.applyHello(&h)
	return nil
}

// exchangeFrames sends a dialer's first frame, and reads the response. In TLS 1.3 the server verifies the client
// certificate after the client's handshake has returned. Its alert can be read even if the write fails, so the read
// error takes precedence.
func exchangeFrames(conn net.Conn, kind Kind, request []byte) (Kind, []byte, error) {
	var buf []byte
	writeErr := writeFrame(conn, kind, request, &buf)
	kind, response, err := readFrame(conn, maxHandshakeFrame, &buf)
	if kind == kindReject && demandsSecret(response) {
		return 0, nil, SecretsOnlyThere
	}
	return kind, response, wrapTimeout(wrapRemoteAlert(cmp.Or(err, writeErr)))
}

// trackOutbound registers c, so that Close and Disconnect close it. It returns false if the Transport is closed.
func (t *Transport) trackOutbound(c *Conn) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return false
	}
	t.outbound[c] = struct{}{}
	return true
}
