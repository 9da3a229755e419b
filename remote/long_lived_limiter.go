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
	// defaultStreams is net/http's default limit on concurrent streams per HTTP/2 connection.
	defaultStreams = 250
	// admissionTimeout is how long a long-lived call waits for a permit. It distinguishes a connection that is full of
	// long-lived calls from one that is only busy.
	admissionTimeout = 100 * time.Millisecond
)

// A longLivedLimiter is middleware that keeps long-lived calls, such as Acquire and Watch, from taking every stream of
// an HTTP/2 connection. A gRPC channel has one connection and queues excess calls, so its session renewals and lock
// releases would starve behind its long-lived calls.
//
// Long-lived calls may use four fifths of the streams, which leaves the rest for short calls. If a further long-lived
// call gets no permit within admissionTimeout, the limiter drains the connection with GOAWAY: calls in flight continue,
// and the client opens a new connection for new calls. No call is rejected.
type longLivedLimiter struct {
	next http.Handler

	mu    sync.Mutex
	conns map[connKey]*limitedConn
}

// A connKey identifies a connection. Peers on a Unix socket have no address, but each connection has its own local
// net.Addr.
type connKey struct {
	local  any
	remote string
}

// A limitedConn is the state of a connection that has long-lived calls.
type limitedConn struct {
	calls    int           // long-lived calls in flight; guarded by longLivedLimiter.mu
	admitted chan struct{} // semaphore with one permit per admitted call
	draining atomic.Bool   // GOAWAY has been triggered
}

func limitConcurrentLongLivedCalls(next http.Handler) http.Handler {
	return &longLivedLimiter{next: next, conns: make(map[connKey]*limitedConn)}
}

func (l *longLivedLimiter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor != 2 || !policyOf(r.URL.Path).longLived {
		l.next.ServeHTTP(w, r)
		return
	}
	conn, untrack := l.trackConn(r)
	defer untrack()
	if conn.admit(r.Context()) {
		defer func() { <-conn.admitted }()
	} else if r.Context().Err() == nil && conn.draining.CompareAndSwap(false, true) {
		l.serveAndDrain(w, r)
		return
	}
	l.next.ServeHTTP(w, r)
}

// trackConn returns the state of the request's connection, and counts the call there until untrack is called.
func (l *longLivedLimiter) trackConn(r *http.Request) (conn *limitedConn, untrack func()) {
	key := connKey{remote: r.RemoteAddr}
	if local := r.Context().Value(http.LocalAddrContextKey); reflect.ValueOf(local).Comparable() {
		key.local = local
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if conn = l.conns[key]; conn == nil {
		conn = &limitedConn{admitted: make(chan struct{}, maxStreams(r)/5*4)}
		l.conns[key] = conn
	}
	conn.calls++
	return conn, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if conn.calls--; conn.calls == 0 {
			delete(l.conns, key)
		}
	}
}

// maxStreams returns the server's limit on concurrent streams per connection.
func maxStreams(r *http.Request) int {
	if s, ok := r.Context().Value(http.ServerContextKey).(*http.Server); ok && s.HTTP2 != nil && s.HTTP2.MaxConcurrentStreams > 0 {
		return s.HTTP2.MaxConcurrentStreams
	}
	return defaultStreams
}

// admit waits up to admissionTimeout for a permit, and reports whether it got one.
func (c *limitedConn) admit(ctx context.Context) bool {
	select {
	case c.admitted <- struct{}{}:
		return true
	case <-time.After(admissionTimeout):
	case <-ctx.Done():
	}
	return false
}

// serveAndDrain triggers GOAWAY and then serves the call. net/http sends GOAWAY only for a response header with
// "Connection: close", and it may be long before any call on this connection responds, so the header is flushed first.
func (l *longLivedLimiter) serveAndDrain(w http.ResponseWriter, r *http.Request) {
	r = r.Clone(r.Context())
	header := w.Header()
	header.Set("Connection", "close")
	header.Set("Content-Type", r.Header.Get("Content-Type"))
	// The header is sent before the handler picks a compression, so the choice must be predictable. Make the request
	// accept only "identity": the connect library then compresses the response exactly as the request was compressed.
	for accept, encoding := range map[string]string{
		"Accept-Encoding": "Content-Encoding", "Grpc-Accept-Encoding": "Grpc-Encoding", "Connect-Accept-Encoding": "Connect-Content-Encoding",
	} {
		r.Header.Set(accept, "identity")
		if used := r.Header.Get(encoding); used != "" {
			header.Set(encoding, used)
		}
	}
	_ = http.NewResponseController(w).Flush() // ignore the error: if the caller has disconnected, the next handler notices

	l.next.ServeHTTP(committedWriter{w}, r)
	for _, key := range []string{"Grpc-Status", "Grpc-Message", "Grpc-Status-Details-Bin"} { // the header is already sent, so use trailers
		if values, ok := header[key]; ok {
			header[http.TrailerPrefix+key] = values
		}
	}
}

// A committedWriter is a ResponseWriter whose 200 status has already been sent.
type committedWriter struct{ http.ResponseWriter }

// WriteHeader resets the stream if the call has failed, so that the client does not read the error body as a successful
// response. The client retries a call that got no response.
func (committedWriter) WriteHeader(status int) {
	if status != http.StatusOK {
		panic(http.ErrAbortHandler)
	}
}

func (w committedWriter) Flush() { _ = http.NewResponseController(w.ResponseWriter).Flush() }

func (w committedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
