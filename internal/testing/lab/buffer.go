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
	// bufferWrites is how many writes a connection takes that nobody has read yet.
	bufferWrites = 64
	// bufferLinger is how long what was written before Close may take to arrive.
	bufferLinger = 5 * time.Second
)

// A buffered connection takes some writes before they are read, as a socket does. Two ends of a bare pipe that write at the
// same time, each before it reads on, wait for each other.
type buffered struct {
	net.Conn
	queue  chan []byte
	broken chan struct{} // closed once nothing can be written any more
	closed chan struct{}
	once   sync.Once

	mu   sync.Mutex
	late time.Time // when writes give up
}

func newBuffered(pipe net.Conn) *buffered {
	b := &buffered{Conn: pipe, queue: make(chan []byte, bufferWrites), broken: make(chan struct{}), closed: make(chan struct{})}
	go b.pass()
	return b
}

// pass passes on what was written, also what is left when the connection is closed, for as long as the other end is open.
func (b *buffered) pass() {
	var err error
	for over := false; err == nil && (!over || len(b.queue) > 0); {
		select {
		case p := <-b.queue:
			_, err = b.Conn.Write(p)
		case <-b.closed:
			over = true
		}
	}
	close(b.broken)
	<-b.closed
	_ = b.Conn.Close()
}

func (b *buffered) Write(p []byte) (int, error) {
	p = slices.Clone(p)
	select {
	case <-b.closed:
		return 0, net.ErrClosed
	case <-b.broken:
		return 0, net.ErrClosed
	default:
	}
	select {
	case b.queue <- p:
		return len(p), nil
	default:
	}
	var late <-chan time.Time
	b.mu.Lock()
	if !b.late.IsZero() {
		late = time.After(time.Until(b.late))
	}
	b.mu.Unlock()
	select {
	case b.queue <- p:
		return len(p), nil
	case <-b.closed:
		return 0, net.ErrClosed
	case <-b.broken:
		return 0, net.ErrClosed
	case <-late:
		return 0, os.ErrDeadlineExceeded
	}
}

func (b *buffered) Read(p []byte) (int, error) {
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

func (b *buffered) Close() error {
	b.once.Do(func() {
		close(b.closed)
		_ = b.Conn.SetReadDeadline(time.Unix(0, 1))
		_ = b.Conn.SetWriteDeadline(time.Now().Add(bufferLinger))
	})
	return nil
}

func (b *buffered) SetDeadline(t time.Time) error {
	_ = b.SetWriteDeadline(t)
	return b.SetReadDeadline(t)
}

// SetWriteDeadline sets when the next writes give up.
func (b *buffered) SetWriteDeadline(t time.Time) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.late = t
	return nil
}
