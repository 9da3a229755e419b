package peer

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// maxEndpoints bounds the endpoint cache, which would otherwise grow as replicas change addresses.
const maxEndpoints = 2 * maxPeers

// An endpoint caches the DNS records and adaptive timeouts of one host:port across dials.
type endpoint struct {
	host, port string    // empty if the address needs no lookup
	lastUsed   time.Time // guarded by Transport.mu

	mu        sync.Mutex
	records   []string      // ip:port addresses from the last successful lookup
	lookupErr error         // error of the last lookup
	lastGood  string        // ip:port of the last successful handshake
	resolving chan struct{} // closed when the lookup in flight ends; nil if there is none

	lookupTimeout, handshakeTimeout raft.Timeout // adaptive: they grow when they expire
}

// endpoint returns the cache entry for addr. If it creates one in a full cache, it evicts the least recently used
// entry.
func (t *Transport) endpoint(addr string) *endpoint {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.endpoints[addr]
	if e == nil {
		if len(t.endpoints) >= maxEndpoints {
			delete(t.endpoints, slices.MinFunc(slices.Collect(maps.Keys(t.endpoints)), func(a, b string) int {
				return t.endpoints[a].lastUsed.Compare(t.endpoints[b].lastUsed)
			}))
		}
		e = &endpoint{handshakeTimeout: raft.Timeout{MaxFactor: maxHandshakeFactor / initialHandshakeFactor}}
		host, port, err := net.SplitHostPort(addr)
		if _, parseErr := netip.ParseAddr(host); err == nil && parseErr != nil && t.cfg.Network.Lookup != nil {
			e.host, e.port = host, port
		} else {
			e.records = []string{addr}
		}
		t.endpoints[addr] = e
	}
	e.lastUsed = time.Now()
	return e
}

// resolve starts a DNS lookup or joins the one in flight, and returns a channel that is closed when the lookup ends.
// The lookup outlives the dial that started it, so the next dial gets the result even if the name server is slower than
// the dial timeout.
func (t *Transport) resolve(e *endpoint) <-chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.resolving != nil {
		return e.resolving
	}
	done := make(chan struct{})
	if e.host == "" || !t.spawn(func() { t.lookUp(e) }) {
		close(done)
		return done
	}
	e.resolving = done
	return done
}

func (t *Transport) lookUp(e *endpoint) {
	attempt := e.lookupTimeout.Begin(t.baseTimeoutTimes(initialLookupFactor))
	ctx, cancel := context.WithTimeout(t.ctx, attempt.TimeLimit+t.cpuStarvationSlack())
	defer cancel()
	started := time.Now()
	ips, err := t.cfg.Network.Lookup(ctx, e.host)
	if err == nil && len(ips) == 0 {
		err = &net.DNSError{Err: "no such host", Name: e.host, IsNotFound: true}
	}
	attempt.End(time.Since(started), err == nil)
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.lookupErr = err; err == nil {
		e.records = nil
		for _, ip := range ips {
			e.records = append(e.records, net.JoinHostPort(ip.String(), e.port))
		}
	}
	close(e.resolving)
	e.resolving = nil
}

// next returns the best ip:port that is not in tried, or "" and the error of the last lookup. The last good address
// comes first, unless a later lookup no longer returned it: it may then belong to an unrelated host.
func (e *endpoint) next(tried []string) (string, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	targets := e.records
	if e.lastGood != "" && (e.lookupErr != nil || slices.Contains(e.records, e.lastGood)) {
		targets = append([]string{e.lastGood}, e.records...)
	}
	for _, target := range targets {
		if !slices.Contains(tried, target) {
			return target, nil
		}
	}
	return "", e.lookupErr
}

func (e *endpoint) succeeded(target string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.lastGood = target
}
