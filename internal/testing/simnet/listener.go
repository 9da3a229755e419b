package simnet

import (
	"net"
	"net/netip"
	"os"
	"strconv"
	"sync"
	"syscall"
)

type listener struct {
	host    *Host
	address netip.AddrPort
	boundIP netip.Addr // zero for all interfaces
	changed *sync.Cond
	backlog []*conn
	closed  bool
}

// Listen takes the port of "host:port" on all addresses of the host, for as long as the host has the IP address that was
// asked for. A listener for another IP address replaces it.
func (h *Host) Listen(address string) (net.Listener, error) {
	name, text, _ := net.SplitHostPort(address)
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil || port == 0 {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: &net.AddrError{Err: "invalid port", Addr: address}}
	}
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	l := &listener{host: h, address: netip.AddrPortFrom(h.ip, uint16(port)), changed: sync.NewCond(&h.net.mu)}
	switch ip, err := netip.ParseAddr(name); {
	case err == nil && !ip.IsUnspecified():
		l.boundIP = ip
	case err != nil && name != "":
		l.boundIP = h.ip
	}
	if taken := h.listeners[uint16(port)]; taken != nil && l.overlaps(taken) {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Addr: l.Addr(), Err: os.NewSyscallError("bind", syscall.EADDRINUSE)}
	}
	if !h.down {
		h.listeners[uint16(port)] = l
	}
	return l, nil
}

func (l *listener) overlaps(other *listener) bool {
	return !l.boundIP.IsValid() || !other.boundIP.IsValid() || l.boundIP == other.boundIP
}

func (l *listener) Accept() (net.Conn, error) {
	l.host.net.mu.Lock()
	defer l.host.net.mu.Unlock()
	for !l.closed && len(l.backlog) == 0 {
		l.changed.Wait()
	}
	if l.closed {
		return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: l.Addr(), Err: net.ErrClosed}
	}
	c := l.backlog[0]
	l.backlog = l.backlog[1:]
	return c, nil
}

func (l *listener) Close() error {
	l.host.net.mu.Lock()
	defer l.host.net.mu.Unlock()
	if l.host.listeners[l.address.Port()] == l {
		delete(l.host.listeners, l.address.Port())
	}
	for _, c := range l.backlog {
		c.close()
	}
	l.closed, l.backlog = true, nil
	l.changed.Broadcast()
	return nil
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.address) }
