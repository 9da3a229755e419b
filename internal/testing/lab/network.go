package lab

import (
	"context"
	"fmt"
	"net"
	"sync"
)

// A Network connects replicas within one process. Connections are in-memory pipes, and faults apply to whole messages.
type Network struct {
	*PeerFaults

	mu        sync.Mutex
	listeners map[string]*listener
}

// NewNetwork returns a network without faults. The seed determines the random numbers for faults, but not the order in
// which goroutines draw them.
func NewNetwork(seed uint64) *Network {
	return &Network{PeerFaults: NewPeerFaults(seed), listeners: make(map[string]*listener)}
}

// Listen listens on address, which must not be in use.
func (n *Network) Listen(address string) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners[address] != nil {
		return nil, fmt.Errorf("lab: address %s is in use", address)
	}
	l := &listener{net: n, address: address, queue: make(chan net.Conn), closed: make(chan struct{})}
	n.listeners[address] = l
	return l, nil
}

// Dial connects to the listener at address.
func (n *Network) Dial(ctx context.Context, address string) (net.Conn, error) {
	n.mu.Lock()
	l := n.listeners[address]
	n.mu.Unlock()
	if l == nil {
		return nil, fmt.Errorf("lab: nobody listens at %s", address)
	}
	client, server := newBufferedPipe()
	if err := l.offer(ctx, server); err != nil {
		_ = client.Close()
		_ = server.Close()
		return nil, err
	}
	return client, nil
}

type listener struct {
	net     *Network
	address string
	queue   chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

// offer waits until Accept has taken c.
func (l *listener) offer(ctx context.Context, c net.Conn) error {
	select {
	case l.queue <- c:
		return nil
	case <-l.closed:
		return fmt.Errorf("lab: nobody listens at %s", l.address)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() {
		close(l.closed)
		l.net.mu.Lock()
		defer l.net.mu.Unlock()
		delete(l.net.listeners, l.address)
	})
	return nil
}

func (l *listener) Addr() net.Addr { return address(l.address) }

type address string

func (address) Network() string  { return "lab" }
func (a address) String() string { return string(a) }
