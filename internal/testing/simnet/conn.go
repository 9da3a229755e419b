package simnet

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// socketBuffer is the size of a send buffer, and of a receive buffer.
const socketBuffer = 256 << 10

// A path is what both ends of a connection share.
type path struct {
	proxy     *Proxy
	active    time.Time // when it was last written to or delivered from
	swallowed bool
}

// A conn is one end of a connection.
type conn struct {
	host     *Host
	peer     *conn
	path     *path
	local    netip.AddrPort
	accepted bool
	changed  *sync.Cond

	closed    bool
	forgotten bool          // its host has crashed, or lost the address
	failure   syscall.Errno // it was reset, or has timed out

	unread       bytes.Buffer
	eof          bool
	readDeadline time.Time

	writing       bool // a Write is under way, and others wait for it
	writeDeadline time.Time
	sender
}

func newConn(h *Host, p *path, local netip.AddrPort) *conn {
	c := &conn{host: h, path: p, local: local, changed: sync.NewCond(&h.net.mu)}
	h.conns = append(h.conns, c)
	return c
}

// gone reports whether the end takes no more bytes.
func (c *conn) gone() bool { return c.closed || c.forgotten || c.failure != 0 }

func (c *conn) Read(b []byte) (int, error) {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	for {
		switch {
		case c.closed:
			return 0, c.opError("read", net.ErrClosed)
		case expired(c.readDeadline):
			return 0, c.opError("read", os.ErrDeadlineExceeded)
		case c.unread.Len() > 0 || len(b) == 0:
			n, _ := c.unread.Read(b)
			c.peer.pump()
			return n, nil
		case c.eof:
			return 0, io.EOF
		case c.failure != 0:
			return 0, c.opError("read", os.NewSyscallError("read", c.failure))
		}
		c.await(c.readDeadline)
	}
}

func (c *conn) Write(b []byte) (n int, err error) {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	for c.writing {
		c.changed.Wait()
	}
	c.writing = true
	defer func() {
		c.writing = false
		c.changed.Broadcast()
	}()
	for {
		switch {
		case c.closed:
			return n, c.opError("write", net.ErrClosed)
		case expired(c.writeDeadline):
			return n, c.opError("write", os.ErrDeadlineExceeded)
		case c.failure != 0:
			return n, c.opError("write", os.NewSyscallError("write", c.failure))
		case c.finished:
			return n, c.opError("write", os.NewSyscallError("write", syscall.EPIPE))
		}
		taken := c.enqueue(b[n:])
		if n += taken; n == len(b) {
			return n, nil
		}
		if taken == 0 {
			c.await(c.writeDeadline)
		}
	}
}

func expired(deadline time.Time) bool { return !deadline.IsZero() && !time.Now().Before(deadline) }

// await waits for a change of the connection, or for the deadline.
func (c *conn) await(deadline time.Time) {
	if !deadline.IsZero() {
		defer time.AfterFunc(time.Until(deadline), func() { _ = c.update(func() {}) }).Stop()
	}
	c.changed.Wait()
}

// update changes an open connection, and wakes its callers.
func (c *conn) update(f func()) error {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	if c.closed {
		return c.opError("set", net.ErrClosed)
	}
	f()
	c.changed.Broadcast()
	return nil
}

// CloseWrite has the peer read io.EOF after all that was written.
func (c *conn) CloseWrite() error { return c.update(c.finish) }

func (c *conn) Close() error { return c.update(c.close) }

// close resets the connection if bytes are unread, as TCP does. Otherwise what was written is still delivered.
func (c *conn) close() {
	c.closed = true
	if c.unread.Len() > 0 && c.path.proxy == nil && !c.forgotten {
		c.reset()
	}
	c.unread = bytes.Buffer{}
	c.finish()
	c.peer.pump()
}

func (c *conn) SetDeadline(t time.Time) error {
	return c.update(func() { c.readDeadline, c.writeDeadline = t, t })
}

func (c *conn) SetReadDeadline(t time.Time) error  { return c.update(func() { c.readDeadline = t }) }
func (c *conn) SetWriteDeadline(t time.Time) error { return c.update(func() { c.writeDeadline = t }) }

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.local) }
func (c *conn) RemoteAddr() net.Addr { return c.peer.LocalAddr() }

func (c *conn) opError(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}
