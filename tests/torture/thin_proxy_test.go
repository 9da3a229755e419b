//go:build unix

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"
)

// An exchange is one request of a thin client, and what became of it.
type exchange struct {
	client  string
	replica uint64
	method  string
	body    []byte
	arrived int64 // at the proxy, so after the client sent it

	Session string `json:"session_id"`
	Name    string
	Number  json.Number

	status    int // of the replica's answer; 0 without one
	answer    answer
	answered  int64
	delivered bool // the answer went to a client that still waited for it
}

// A fate is what the proxy does to an exchange. The zero value passes it on.
type fate struct {
	refuse     bool          // close the connection, and forward nothing
	swallow    bool          // forward nothing, and stay silent
	dropAnswer bool          // forward the request, and then close the connection
	delay      time.Duration // of the answer
	copyTo     uint64        // a replica that gets a copy of the request
	copyAfter  time.Duration
}

// A proxy has a port in front of each replica. Each client has its name as a path prefix.
type proxy struct {
	web    map[uint64]string // where the replicas serve
	fronts map[uint64]string // the URLs in front of them
	now    func() int64
	http   *http.Client
	life   context.Context
	copies sync.WaitGroup

	mu   sync.Mutex
	log  []*exchange
	rule func(exchange) fate // called with mu held, so it may keep state
}

func (r *rig) startProxy() {
	life, end := context.WithCancel(context.Background())
	p := &proxy{web: r.web, fronts: make(map[uint64]string), now: r.now, life: life,
		http: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 16}}}
	var servers []*httptest.Server
	for id := range r.web {
		mux := http.NewServeMux()
		mux.HandleFunc("POST /{client}"+servicePath+"{method}", func(w http.ResponseWriter, req *http.Request) { p.serve(id, w, req) })
		s := httptest.NewServer(mux)
		servers, p.fronts[id] = append(servers, s), s.URL
	}
	r.proxy = p
	r.t.Cleanup(func() {
		end()
		for _, s := range servers {
			s.CloseClientConnections()
			s.Close()
		}
		p.copies.Wait()
		p.http.CloseIdleConnections()
	})
}

// apply decides the fate of all requests from now on. nil lets them pass.
func (p *proxy) apply(rule func(exchange) fate) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rule = rule
}

func (p *proxy) serve(replica uint64, w http.ResponseWriter, r *http.Request) {
	x := &exchange{client: r.PathValue("client"), replica: replica, method: r.PathValue("method"), arrived: p.now()}
	var err error
	if x.body, err = io.ReadAll(r.Body); err != nil {
		panic(http.ErrAbortHandler)
	}
	_ = json.Unmarshal(x.body, x) // the replica refuses what is malformed
	var f fate
	p.mu.Lock()
	p.log = append(p.log, x)
	if p.rule != nil {
		f = p.rule(*x)
	}
	p.mu.Unlock()
	if f.copyTo != 0 {
		p.copies.Go(func() {
			pause(p.life, f.copyAfter)
			_, _, _ = p.post(p.life, f.copyTo, x, nil) // nobody waits for the answer to a copy
		})
	}
	if f.swallow {
		<-r.Context().Done()
	}
	if f.swallow || f.refuse {
		panic(http.ErrAbortHandler)
	}
	resp, body, err := p.post(r.Context(), replica, x, r.Header)
	if err != nil {
		panic(http.ErrAbortHandler) // as the connection to a dead replica ends
	}
	pause(r.Context(), f.delay)
	deliver := !f.dropAnswer && r.Context().Err() == nil
	p.mu.Lock()
	x.status, x.answered, x.delivered = resp.StatusCode, p.now(), deliver
	_ = json.Unmarshal(body, &x.answer) // a failure has none of its fields
	p.mu.Unlock()
	if !deliver {
		panic(http.ErrAbortHandler)
	}
	w.Header().Set("Content-Type", resp.Header.Get("Content-Type"))
	w.WriteHeader(resp.StatusCode)
	_, _ = w.Write(body)
}

// post sends the request of an exchange to a replica.
func (p *proxy) post(ctx context.Context, replica uint64, x *exchange, header http.Header) (*http.Response, []byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+p.web[replica]+servicePath+x.method, bytes.NewReader(x.body))
	if err != nil {
		return nil, nil, err
	}
	r.Header.Set("Content-Type", "application/json")
	if timeout := header.Get("Connect-Timeout-Ms"); timeout != "" {
		r.Header.Set("Connect-Timeout-Ms", timeout)
	}
	resp, err := p.http.Do(r)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp, body, err
}

// seen returns the exchanges of a client with a method and a name, in the order of their arrival. "" matches all.
func (p *proxy) seen(client, method, name string) (found []exchange) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, x := range p.log {
		if x.client == client && (method == "" || x.method == method) && (name == "" || x.Name == name) {
			found = append(found, *x)
		}
	}
	return found
}

// logLastExchanges shows what each client did before a test failed.
func (r *rig) logLastExchanges() {
	if !r.t.Failed() {
		return
	}
	const shown = 60 // several TTLs of a client that only waits
	r.proxy.mu.Lock()
	defer r.proxy.mu.Unlock()
	byClient := make(map[string][]*exchange)
	for _, x := range r.proxy.log {
		byClient[x.client] = append(byClient[x.client], x)
	}
	for client, all := range byClient {
		for _, x := range all[max(0, len(all)-shown):] {
			r.t.Logf("%s: %v", client, x)
		}
	}
}

// served counts the exchanges that arrived after then, and whose success the client was told of.
func served(all []exchange, then int64) (n int) {
	for _, x := range all {
		if x.arrived > then && x.delivered && x.status == http.StatusOK {
			n++
		}
	}
	return n
}

// promised returns the latest moment until which the answers so far let a client rely on a name.
func (p *proxy) promised(client, name string) (until int64) {
	for _, x := range p.seen(client, "", "") {
		if x.delivered && (x.Name == name || !isFast(name) && !isFast(x.Name)) {
			until = max(until, x.arrived+x.answer.Lease*int64(time.Millisecond))
		}
	}
	return until
}

func (x exchange) String() string {
	return fmt.Sprintf("%v to replica %d: %s %s %s: status %d, delivered %v, granted %v, waiting %v, lease %d ms",
		time.Duration(x.arrived).Round(time.Millisecond), x.replica, x.method, x.Name, x.Number, x.status, x.delivered,
		x.answer.Granted, x.answer.Waiting, x.answer.Lease)
}
