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
	// connectionSilence bounds a dial and a TLS handshake, and is how long a dead connection goes unnoticed.
	connectionSilence = 4 * time.Second
	// laneWidth is how many waits and streams share a connection. HTTP/2 servers should allow at least 100 streams, and
	// count a cancelled one a little longer than the proxy does.
	laneWidth = 64
)

// A replicaPool is the replicas of a proxy, and what it has seen of them.
type replicaPool struct {
	tls    *tls.Config
	lookup func(ctx context.Context, host string) (addresses []string, err error)
	dial   func(ctx context.Context, network, address string) (net.Conn, error)

	mu        sync.Mutex
	upstreams []*upstream   // only grows
	round     uint64        // the number of the latest round of probes
	probed    time.Time     // when it began
	news      chan struct{} // closed and replaced each time a probe is served
}

// An upstream is one address of one URL.
type upstream struct {
	url   *url.URL
	index int // among the sorted addresses of the URL's host

	// replicaPool.mu guards the rest.
	short    *http.Transport // for probes and for calls that end soon
	lanes    []*lane         // for the others
	standing standing
	silenced chan struct{} // closed and replaced each time it is found silent
	// These are numbers of rounds.
	answered uint64    // the latest whose probe got an answer or an error
	served   uint64    // the latest whose probe it served
	demoted  uint64    // the latest that had begun when a call failed here
	servedAt time.Time // when it last served a probe
}

// A standing orders upstreams from the best to the worst.
type standing int

const (
	vetted  standing = iota - 1 // serving, as a probe has just shown
	serving                     // as far as is known
	failing                     // it refused the last call or probe, or could not be reached
	silent                      // a call sent there would hang
)

// A lane is a connection for waits and streams.
type lane struct {
	transport *http.Transport
	calls     int
}

func newReplicaPool(urls []*url.URL, conf *tls.Config) *replicaPool {
	p := &replicaPool{tls: cloneTLS(conf), lookup: net.DefaultResolver.LookupHost, dial: new(net.Dialer).DialContext, news: make(chan struct{})}
	for _, u := range urls {
		p.widen(u, 1)
	}
	return p
}

// widen gives each of a URL's addresses an upstream.
func (p *replicaPool) widen(to *url.URL, addresses int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range addresses {
		if !slices.ContainsFunc(p.upstreams, func(u *upstream) bool { return u.url == to && u.index == i }) {
			u := &upstream{url: to, index: i, silenced: make(chan struct{})}
			u.short = p.transport(u)
			p.upstreams = append(p.upstreams, u)
		}
	}
}

// transport returns one that looks the host up for each connection, since replicas move.
func (p *replicaPool) transport(u *upstream) *http.Transport {
	t := transportTo(p.tls)
	t.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, connectionSilence)
		defer cancel()
		all, err := p.lookup(ctx, u.url.Hostname())
		if err != nil || len(all) == 0 {
			return nil, fmt.Errorf("no address: %w", err)
		}
		p.widen(u.url, len(all))
		slices.Sort(all) // name servers answer in any order
		return p.dial(ctx, network, addressAt(u.url, all[u.index%len(all)]))
	}
	return t
}

// transportTo returns what speaks HTTP/2 to replicas. A connection that is dead is soon not used any more.
func transportTo(conf *tls.Config) *http.Transport {
	transport := &http.Transport{
		TLSClientConfig:     cloneTLS(conf),
		TLSHandshakeTimeout: connectionSilence,
		IdleConnTimeout:     90 * time.Second,
		Protocols:           new(http.Protocols),
		HTTP2:               &http.HTTP2Config{SendPingTimeout: connectionSilence / 2, PingTimeout: connectionSilence / 2},
	}
	transport.Protocols.SetHTTP2(true)
	transport.Protocols.SetUnencryptedHTTP2(true)
	return transport
}

// pick returns one of the best upstreams that were not tried, or nil, and how many there are in all. Those that served the
// round, unless that is 0, are the best. A silent one is picked only if all are.
func (p *replicaPool) pick(header http.Header, tried []*upstream, round uint64) (best *upstream, size int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	rank := func(u *upstream) standing {
		if u.standing == serving && round != 0 && u.served >= round {
			return vetted
		}
		return u.standing
	}
	top, bottom := silent, serving
	for _, i := range rand.Perm(len(p.upstreams)) {
		u := p.upstreams[i]
		top, bottom = min(top, u.standing), max(bottom, u.standing)
		if !slices.Contains(tried, u) && (best == nil || rank(u) < rank(best)) {
			best = u
		}
	}
	switch { // a probe, and no call, finds out whether a replica is back
	case top != serving:
		p.probeLocked(header, probeEvery)
	case bottom != serving:
		p.probeLocked(header, probeRarely)
	}
	if best != nil && best.standing == silent && top != silent {
		best = nil
	}
	return best, len(p.upstreams)
}

// enter returns the transport for an attempt, and a channel that is closed if the upstream is found silent from now on.
func (p *replicaPool) enter(u *upstream, long bool) (t *http.Transport, silenced <-chan struct{}, leave func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !long {
		return u.short, u.silenced, func() {}
	}
	i := slices.IndexFunc(u.lanes, func(l *lane) bool { return l.calls < laneWidth })
	if i < 0 {
		i, u.lanes = len(u.lanes), append(u.lanes, &lane{transport: p.transport(u)})
	}
	l := u.lanes[i]
	l.calls++
	return l.transport, u.silenced, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		l.calls--
	}
}

// demote has calls avoid an upstream until it serves a later round of probes.
func (p *replicaPool) demote(u *upstream) {
	p.mu.Lock()
	defer p.mu.Unlock()
	u.standing, u.demoted = max(u.standing, failing), p.round
}
