package lab

import (
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"time"
)

const (
	// maxBufferedWrites is how many unread writes a connection accepts before Write blocks.
	maxBufferedWrites = 64
	// lingerTimeout bounds how long Close keeps delivering buffered writes to an end that is still open.
	lingerTimeout = 5 * time.Second
)

// A bufferedConn adds a write buffer to a net.Pipe, so that it behaves like a socket. Without the buffer, two ends that
// both write before they read would deadlock.
type bufferedConn struct {
	net.Conn
	peer       *bufferedConn // the other end
	queue      chan []byte
	writerDone chan struct{} // closed when writeLoop stops writing
	closed     chan struct{}
	once       sync.Once

	mu            sync.Mutex
	writeDeadline time.Time // zero means no deadline
}

// newBufferedPipe returns the two ends of a connection. Each has a goroutine until it is closed.
func newBufferedPipe() (client, server *bufferedConn) {
	clientPipe, serverPipe := net.Pipe()
	client, server = newBufferedConn(clientPipe), newBufferedConn(serverPipe)
	client.peer, server.peer = server, client
	return client, server
}

func newBufferedConn(pipe net.Conn) *bufferedConn {
	b := &bufferedConn{Conn: pipe, queue: make(chan []byte, maxBufferedWrites), writerDone: make(chan struct{}), closed: make(chan struct{})}
	go b.writeLoop()
	return b
}

// writeLoop copies buffered writes to the pipe until a write fails. After Close it drains the buffer and closes the
// pipe.
func (b *bufferedConn) writeLoop() {
	var err error
	for closing := false; err == nil && (!closing || len(b.queue) > 0); {
		select {
		case p := <-b.queue:
			_, err = b.Conn.Write(p)
		case <-b.closed:
			closing = true
		}
	}
	close(b.writerDone)
	<-b.closed
	_ = b.Conn.Close()
}

func (b *bufferedConn) Write(p []byte) (int, error) {
	p = slices.Clone(p)
	select {
	case <-b.closed:
		return 0, net.ErrClosed
	case <-b.writerDone:
		return 0, net.ErrClosed
	default:
	}
	select {
	case b.queue <- p:
		return len(p), nil
	default:
	}
	var timeout <-chan time.Time
	b.mu.Lock()
	if !b.writeDeadline.IsZero() {
		timeout = time.After(time.Until(b.writeDeadline))
	}
	b.mu.Unlock()
	select {
	case b.queue <- p:
		return len(p), nil
	case <-b.closed:
		return 0, net.ErrClosed
	case <-b.writerDone:
		return 0, net.ErrClosed
	case <-timeout:
		return 0, os.ErrDeadlineExceeded
	}
}

func (b *bufferedConn) Read(p []byte) (int, error) {
	n, err := b.Conn.Read(p)
	if err != nil && err != io.EOF {
		select {
		case <-b.closed:
			err = net.ErrClosed
		default:
		}
	}
	return n, err
}

func (b *bufferedConn) Close() error {
	b.once.Do(func() {
		close(b.closed)
		_ = b.Conn.SetReadDeadline(time.Unix(0, 1))
		select {
		case <-b.peer.closed:
			// Nobody reads any more. The two writers would wait for each other until the timeout, which never comes
			// once the test of a synctest bubble has returned.
			_ = b.Conn.Close()
		default:
			_ = b.Conn.SetWriteDeadline(time.Now().Add(lingerTimeout))
		}
	})
	return nil
}

func (b *bufferedConn) SetDeadline(t time.Time) error {
	_ = b.SetWriteDeadline(t)
	return b.SetReadDeadline(t)
}

// SetWriteDeadline sets the deadline for future writes. It does not affect a write that is already blocked.
func (b *bufferedConn) SetWriteDeadline(t time.Time) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.writeDeadline = t
	return nil
}
