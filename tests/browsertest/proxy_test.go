package browsertest

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
)

// A proxy passes requests to the pods in turn. It has no health checks, so a dead or frozen pod keeps its turn.
type proxy struct {
	url string

	pending   atomic.Int64 // requests that wait for their pod
	abandoned atomic.Int64 // requests that the browser has given up
	failed    atomic.Int64 // requests that could not reach their pod

	mu   sync.Mutex
	pods []*pod
	turn int
}

func startProxy(t *testing.T, pods []*pod) *proxy {
	p := &proxy{pods: pods}
	reverse := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: p.next().config.HTTP})
			r.SetXForwarded()
			r.Out.Host = r.In.Host
		},
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, _ error) {
			if r.Context().Err() != nil {
				p.abandoned.Add(1)
			} else {
				p.failed.Add(1)
			}
			http.Error(w, "Bad Gateway", http.StatusBadGateway)
		},
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.pending.Add(1)
		defer p.pending.Add(-1)
		reverse.ServeHTTP(w, r)
	}))
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	p.url = server.URL + "/"
	return p
}

func (p *proxy) next() *pod {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.turn++
	return p.pods[p.turn%len(p.pods)]
}

// restrict passes requests only to these pods, until t ends.
func (p *proxy) restrict(t *testing.T, pods ...*pod) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.pods
	p.pods = pods
	t.Cleanup(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.pods = before
	})
}
