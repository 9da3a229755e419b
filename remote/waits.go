package remote

import (
	"context"
	"net/http"
	"reflect"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// defaultStreams is net/http's limit of concurrent streams on an HTTP/2 connection.
	defaultStreams = 250
	// admissionTimeout tells a connection that is full of waits from one that is only busy.
	admissionTimeout = 100 * time.Millisecond
)

// A waitGuard keeps long calls from taking all streams of an HTTP/2 connection. A gRPC channel has one connection, and
// queues further calls, so its renewals and releases would starve behind its waits.
//
// Long calls may take four fifths of the streams. If a further one finds no room in time, the guard drains the connection
// with GOAWAY: the calls on it go on, and the client opens another one for new calls. Nothing is refused.
type waitGuard struct {
	next http.Handler

	mu    sync.Mutex
	conns map[connKey]*guardedConn
}

// A connKey identifies a connection. Peers on a Unix socket have no address, but each connection has its own local net.Addr.
type connKey struct {
	local  any
	remote string
}

// A guardedConn is a connection with long calls.
type guardedConn struct {
	calls    int // waitGuard.mu guards it
	admitted chan struct{}
	draining atomic.Bool
}

func guardWaits(next http.Handler) http.Handler {
	return &waitGuard{next: next, conns: make(map[connKey]*guardedConn)}
}

func (g *waitGuard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor != 2 || !policyOf(r.URL.Path).long {
		g.next.ServeHTTP(w, r)
		return
	}
	conn, leave := g.enter(r)
	defer leave()
	if conn.admit(r.Context()) {
		defer func() { <-conn.admitted }()
	} else if r.Context().Err() == nil && conn.draining.CompareAndSwap(false, true) {
		g.serveAndDrain(w, r)
		return
	}
	g.next.ServeHTTP(w, r)
}

// enter counts a call on its connection until leave is called.
func (g *waitGuard) enter(r *http.Request) (conn *guardedConn, leave func()) {
	key := connKey{remote: r.RemoteAddr}
	if local := r.Context().Value(http.LocalAddrContextKey); reflect.ValueOf(local).Comparable() {
		key.local = local
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if conn = g.conns[key]; conn == nil {
		conn = &guardedConn{admitted: make(chan struct{}, maxStreams(r)/5*4)}
		g.conns[key] = conn
	}
	conn.calls++
	return conn, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if conn.calls--; conn.calls == 0 {
			delete(g.conns, key)
		}
	}
}

func maxStreams(r *http.Request) int {
	if s, ok := r.Context().Value(http.ServerContextKey).(*http.Server); ok && s.HTTP2 != nil && s.HTTP2.MaxConcurrentStreams > 0 {
		return s.HTTP2.MaxConcurrentStreams
	}
	return defaultStreams
}

// admit waits for room for one more long call.
func (c *guardedConn) admit(ctx context.Context) bool {
	select {
	case c.admitted <- struct{}{}:
		return true
	case <-time.After(admissionTimeout):
	case <-ctx.Done():
	}
	return false
}

// serveAndDrain sends the response header before it serves the call. Only "Connection: close" in a header makes net/http
// send GOAWAY, and no other call of this connection may answer soon.
func (g *waitGuard) serveAndDrain(w http.ResponseWriter, r *http.Request) {
	r = r.Clone(r.Context())
	header := w.Header()
	header.Set("Connection", "close")
	header.Set("Content-Type", r.Header.Get("Content-Type"))
	// Without a choice, a response has the encoding of its request.
	for accept, encoding := range map[string]string{
		"Accept-Encoding": "Content-Encoding", "Grpc-Accept-Encoding": "Grpc-Encoding", "Connect-Accept-Encoding": "Connect-Content-Encoding",
	} {
		r.Header.Set(accept, "identity")
		if used := r.Header.Get(encoding); used != "" {
			header.Set(encoding, used)
		}
	}
	_ = http.NewResponseController(w).Flush() // if the caller has gone, the handler notices

	g.next.ServeHTTP(committedWriter{w}, r)
	for _, key := range []string{"Grpc-Status", "Grpc-Message", "Grpc-Status-Details-Bin"} { // too late for the header
		if values, ok := header[key]; ok {
			header[http.TrailerPrefix+key] = values
		}
	}
}

// A committedWriter writes a response whose status, 200, has been sent.
type committedWriter struct{ http.ResponseWriter }

// WriteHeader resets the stream if the call has failed, lest the error be read as an answer. The caller repeats a call that
// got no answer.
func (committedWriter) WriteHeader(status int) {
	if status != http.StatusOK {
		panic(http.ErrAbortHandler)
	}
}

func (w committedWriter) Flush() { _ = http.NewResponseController(w.ResponseWriter).Flush() }

func (w committedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
