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

// maxEndpoints bounds the cache, since replicas may get new addresses for years.
const maxEndpoints = 2 * maxRoster

// An endpoint is what earlier dials have learned about a host:port.
type endpoint struct {
	host, port string
	used       time.Time // guarded by Transport.mu

	mu        sync.Mutex
	records   []string      // ip:port, from the last lookup that succeeded
	lookupErr error         // of the last lookup
	worked    string        // the ip:port of the last handshake that succeeded
	resolving chan struct{} // closed when the lookup in flight ends; nil without one

	lookup, handshake raft.Timeout
}

// endpoint returns the cache entry of an address.
func (t *Transport) endpoint(addr string) *endpoint {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.endpoints[addr]
	if e == nil {
		if len(t.endpoints) >= maxEndpoints {
			delete(t.endpoints, slices.MinFunc(slices.Collect(maps.Keys(t.endpoints)), func(a, b string) int {
				return t.endpoints[a].used.Compare(t.endpoints[b].used)
			}))
		}
		e = &endpoint{handshake: raft.Timeout{MaxFactor: maxHandshake / minHandshake}}
		host, port, err := net.SplitHostPort(addr)
		if _, notIP := netip.ParseAddr(host); err == nil && notIP != nil && t.cfg.Network.Lookup != nil {
			e.host, e.port = host, port
		} else {
			e.records = []string{addr}
		}
		t.endpoints[addr] = e
	}
	e.used = time.Now()
	return e
}

// resolve starts a lookup or joins the one in flight, and returns a channel that is closed when it ends. The lookup
// outlives the dial that started it, so the next dial has the answer of a name server that is slower than any dial.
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
	try := e.lookup.Begin(t.base(minLookup))
	ctx, cancel := context.WithTimeout(t.ctx, try.Limit+t.allowance())
	defer cancel()
	begun := time.Now()
	ips, err := t.cfg.Network.Lookup(ctx, e.host)
	if err == nil && len(ips) == 0 {
		err = &net.DNSError{Err: "no such host", Name: e.host, IsNotFound: true}
	}
	try.End(time.Since(begun), err == nil)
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

// next returns the best ip:port that is not among tried, or "" and the error of the last lookup. The address that worked
// last comes first, unless the name server has since answered without it: then it may be a stranger's.
func (e *endpoint) next(tried []string) (string, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	targets := e.records
	if e.worked != "" && (e.lookupErr != nil || slices.Contains(e.records, e.worked)) {
		targets = append([]string{e.worked}, e.records...)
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
	e.worked = target
}
