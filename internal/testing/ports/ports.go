// Package ports finds free ports, for tests and examples.
package ports

import (
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"syscall"
)

// Claim returns n addresses of a host at which nothing listens. No other caller gets them, in this process or
// another one, until release is called or the process ends.
//
// The ports lie below those that systems hand out for outgoing connections: a replica that restarts wants its port
// back, and no connection may have taken it meanwhile. Listeners are for TCP, so a socket for UDP marks a port as
// claimed.
func Claim(host string, n int) (addresses []string, release func(), err error) {
	const lowest, span, tries = 10000, 22000, 1000
	claims := make([]net.PacketConn, 0, n)
	release = func() {
		for _, c := range claims {
			_ = c.Close()
		}
	}
	for range tries {
		if len(addresses) == n {
			return addresses, release, nil
		}
		address := net.JoinHostPort(host, strconv.Itoa(lowest+rand.IntN(span)))
		claim, err := net.ListenPacket("udp", address)
		if err != nil {
			continue
		}
		if !canListen(address) {
			_ = claim.Close()
			continue
		}
		addresses, claims = append(addresses, address), append(claims, claim)
	}
	release()
	return nil, nil, fmt.Errorf("no %d free ports on %s", n, host)
}

func canListen(address string) bool {
	// A child that is forked meanwhile would keep the listener open until its exec. On some other systems, Listen takes this lock itself.
	if runtime.GOOS == "linux" {
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}
	l, err := net.Listen("tcp", address)
	return err == nil && l.Close() == nil
}

var lifelong struct {
	sync.Mutex
	claims []func() // the garbage collector would close their sockets
}

// Members claims addresses on loopback for n replicas, until the process ends. They are numbered from 1 in sorted order,
// as a cluster numbers its Peers.
func Members(n int) (map[uint64]string, error) {
	addresses, release, err := Claim("127.0.0.1", n)
	if err != nil {
		return nil, err
	}
	lifelong.Lock()
	defer lifelong.Unlock()
	lifelong.claims = append(lifelong.claims, release)
	slices.Sort(addresses)
	members := make(map[uint64]string, n)
	for i, address := range addresses {
		members[uint64(i+1)] = address
	}
	return members, nil
}
