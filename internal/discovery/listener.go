package discovery

import (
	"net"
	"sync"
)

// A movableListener lets an instance bind another address while its transport and its replica keep running.
type movableListener struct {
	mu       sync.Mutex
	listener net.Listener
	closed   bool
}

func (l *movableListener) current() net.Listener {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.listener
}

// replace closes the current listener, and accepts from next in its place.
func (l *movableListener) replace(next net.Listener) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		_ = next.Close()
		return
	}
	_ = l.listener.Close() // nobody dials its address any more
	l.listener = next
}

func (l *movableListener) Accept() (net.Conn, error) {
	for {
		listener := l.current()
		conn, err := listener.Accept()
		if err == nil || listener == l.current() {
			return conn, err
		}
	}
}

func (l *movableListener) Addr() net.Addr { return l.current().Addr() }

func (l *movableListener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	return l.listener.Close()
}
