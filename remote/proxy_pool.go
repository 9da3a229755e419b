package remote

import (
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"
)

const (
	// connTimeout bounds a dial, a TLS handshake, and the time to detect a dead connection.
	connTimeout = 4 * time.Second
	// maxStreamsPerConn is the number of long-lived calls (such as Acquire and Watch) that share a connection. HTTP/2
	// servers should allow at least 100 streams, but they count a canceled stream slightly longer than the proxy does.
	maxStreamsPerConn = 64
)

// A replicaPool tracks the health of a proxy's replicas and holds the connections to them. Health comes from failed
// calls and from numbered rounds of probes (see proxy_probe.go).
type replicaPool struct {
	tls    *tls.Config
	lookup func(ctx context.Context, host string) (addresses []string, err error)
	dial   func(ctx context.Context, network, address string) (net.Conn, error)

	mu             sync.Mutex
	upstreams      []*upstream   // append-only
	round          uint64        // number of the latest probe round
	roundStartedAt time.Time     // start of that round
	probeSucceeded chan struct{} // closed and replaced whenever a probe succeeds
}

// An upstream is one IP address of one replica URL.
type upstream struct {
	url   *url.URL
	index int // index into the sorted addresses of the URL's host

	// replicaPool.mu guards the remaining fields.
	shortCallTransport     *http.Transport // carries probes and short calls
	streamConns            []*streamConn   // carry long-lived calls
	state                  upstreamState
	unresponsiveCh         chan struct{} // closed and replaced whenever the upstream is marked unresponsive
	lastResultRound        uint64        // latest round whose probe got a response or an error
	lastSuccessRound       uint64        // latest round whose probe succeeded
	roundAtLastCallFailure uint64        // latest round that had started when a call last failed here
	lastSuccessAt          time.Time     // time of the last successful probe
}

// An upstreamState is the health of an upstream. Lower values are better.
type upstreamState int

const (
	stateVerified     upstreamState = iota - 1 // healthy, and confirmed by a recent probe
	stateHealthy                               // no known problem
	stateFailing                               // the last call or probe got UNAVAILABLE or a connection error
	stateUnresponsive                          // a probe got no timely response, so a call would hang
)

// A streamConn is a connection reserved for long-lived calls.
type streamConn struct {
	transport *http.Transport
	calls     int // calls in flight
}

func newReplicaPool(urls []*url.URL, conf *tls.Config) *replicaPool {
	p := &replicaPool{tls: cloneTLS(conf), lookup: net.DefaultResolver.LookupHost, dial: new(net.Dialer).DialContext, probeSucceeded: make(chan struct{})}
	for _, u := range urls {
		p.addUpstreams(u, 1)
	}
	return p
}

// addUpstreams ensures that the pool has numAddrs upstreams for target, one for each IP address of its host.
func (p *replicaPool) addUpstreams(target *url.URL, numAddrs int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range numAddrs {
		if !slices.ContainsFunc(p.upstreams, func(u *upstream) bool { return u.url == target && u.index == i }) {
			u := &upstream{url: target, index: i, unresponsiveCh: make(chan struct{})}
			u.shortCallTransport = p.newTransport(u)
			p.upstreams = append(p.upstreams, u)
		}
	}
}

// newTransport returns a transport for u. It resolves the host for each new connection, since a replica's address can
// change.
func (p *replicaPool) newTransport(u *upstream) *http.Transport {
	t := newHTTP2Transport(p.tls)
	t.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, connTimeout)
		defer cancel()
		addrs, err := p.lookup(ctx, u.url.Hostname())
		if err != nil || len(addrs) == 0 {
			return nil, fmt.Errorf("no address: %w", err)
		}
		p.addUpstreams(u.url, len(addrs))
		slices.Sort(addrs) // DNS returns addresses in any order
		return p.dial(ctx, network, dialAddress(u.url, addrs[u.index%len(addrs)]))
	}
	return t
}

// newHTTP2Transport returns an HTTP/2 transport that uses pings to detect and drop dead connections quickly.
func newHTTP2Transport(conf *tls.Config) *http.Transport {
	transport := &http.Transport{
		TLSClientConfig:     cloneTLS(conf),
		TLSHandshakeTimeout: connTimeout,
		IdleConnTimeout:     90 * time.Second,
		Protocols:           new(http.Protocols),
		HTTP2:               &http.HTTP2Config{SendPingTimeout: connTimeout / 2, PingTimeout: connTimeout / 2},
	}
	transport.Protocols.SetHTTP2(true)
	transport.Protocols.SetUnencryptedHTTP2(true)
	return transport
}

// pick returns a random upstream among the healthiest that are not in tried, or nil, along with the size of the pool.
// minRound is the probe round that the call has waited for, or 0. Upstreams whose probe succeeded in that round or a
// later one rank highest. An unresponsive upstream is picked only if all are unresponsive. pick may start a probe
// round, whose probes reuse callerHeader, the header of the proxied request, for its credentials.
func (p *replicaPool) pick(callerHeader http.Header, tried []*upstream, minRound uint64) (best *upstream, poolSize int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	rank := func(u *upstream) upstreamState {
		if u.state == stateHealthy && minRound != 0 && u.lastSuccessRound >= minRound {
			return stateVerified
		}
		return u.state
	}
	bestState, worstState := stateUnresponsive, stateHealthy
	for _, i := range rand.Perm(len(p.upstreams)) {
		u := p.upstreams[i]
		bestState, worstState = min(bestState, u.state), max(worstState, u.state)
		if !slices.Contains(tried, u) && (best == nil || rank(u) < rank(best)) {
			best = u
		}
	}
	switch { // use probes, not real calls, to find out whether a replica has recovered
	case bestState != stateHealthy:
		p.maybeProbeLocked(callerHeader, probeInterval)
	case worstState != stateHealthy:
		p.maybeProbeLocked(callerHeader, longProbeInterval)
	}
	if best != nil && best.state == stateUnresponsive && bestState != stateUnresponsive {
		best = nil
	}
	return best, len(p.upstreams)
}

// acquireTransport returns the transport for an attempt, and a channel that is closed when u is next marked
// unresponsive. The caller must call release when the attempt ends.
func (p *replicaPool) acquireTransport(u *upstream, longLived bool) (t *http.Transport, unresponsiveCh <-chan struct{}, release func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !longLived {
		return u.shortCallTransport, u.unresponsiveCh, func() {}
	}
	i := slices.IndexFunc(u.streamConns, func(conn *streamConn) bool { return conn.calls < maxStreamsPerConn })
	if i < 0 {
		i, u.streamConns = len(u.streamConns), append(u.streamConns, &streamConn{transport: p.newTransport(u)})
	}
	conn := u.streamConns[i]
	conn.calls++
	return conn.transport, u.unresponsiveCh, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		conn.calls--
	}
}

// markFailing makes calls avoid u until it passes a later probe round.
func (p *replicaPool) markFailing(u *upstream) {
	p.mu.Lock()
	defer p.mu.Unlock()
	u.state, u.roundAtLastCallFailure = max(u.state, stateFailing), p.round
}
