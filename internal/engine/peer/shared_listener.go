package peer

import (
	"errors"
	"net"
	"sync"
)

// A sharedListener lets the Transport of a replica use the port of the instance that hosts it. The instance's Transport
// accepts each connection and reads its first frame, and passes on those that come from replicas.
type sharedListener struct {
	addr      net.Addr
	conns     chan net.Conn
	closed    chan struct{}
	closeOnce sync.Once
}

// A sharedConn is a connection whose TLS handshake is complete and whose first frame has been read.
type sharedConn struct {
	net.Conn
	first firstFrame
}

// Share returns a listener for the Transport of a replica, which receives all connections except those of DialInstance
// until it is closed. It replaces the listener of an earlier call. Both Transports must have the same Config.Auth.
func (t *Transport) Share() net.Listener {
	l := &sharedListener{addr: t.cfg.Listener.Addr(), conns: make(chan net.Conn), closed: make(chan struct{})}
	t.shared.Store(l)
	return l
}

// offer passes a connection to Accept. It returns false if l is nil or closed.
func (l *sharedListener) offer(raw net.Conn, first firstFrame) bool {
	if l == nil {
		return false
	}
	select {
	case l.conns <- &sharedConn{raw, first}:
		return true
	case <-l.closed:
		return false
	}
}

func (l *sharedListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *sharedListener) Close() error {
	l.closeOnce.Do(func() { close(l.closed) })
	return nil
}

func (l *sharedListener) Addr() net.Addr { return l.addr }

// CloseWrite lets drainBeforeClose half-close the connection.
func (c *sharedConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
