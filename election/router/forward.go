package router

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/textproto"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"
)

// A connection that breaks does not show whether its request was handled. And a server that shuts down breaks connections on
// which a request has just arrived. So the sender holds the body back until the receiver asks for it with 100 Continue, and the
// receiver handles nothing before the body has begun. Until then, the sender may try again.

const (
	// forwardedHeader marks a forwarded request, with a random number. A receiver that has not handled the request returns the
	// number in refusedHeader. No handler sees the number, so none can fake a refusal by echoing a header.
	forwardedHeader = "Quorumlock-Forwarded"
	refusedHeader   = "Quorumlock-Refused"

	// firstAttemptLimit is how long the first attempt waits until an owner asks for the body.
	firstAttemptLimit = 2 * time.Second
	// checkInterval is how often an attempt without a response checks its limit and its owner.
	checkInterval = 250 * time.Millisecond
	// formerOwnerPatience is how long a response may take after another term has begun.
	formerOwnerPatience = 2 * time.Second
)

var (
	errRefused  = errors.New("the process has no term for it")
	errNoAnswer = errors.New("the process does not respond")
)

func isForwarded(r *http.Request) bool { return len(r.Header[forwardedHeader]) > 0 }

// refuse tells the sender that a forwarded request was not handled.
func refuse(w http.ResponseWriter, r *http.Request) {
	w.Header().Set(refusedHeader, r.Header.Get(forwardedHeader))
	http.Error(w, "router: this process does not run the request's key", http.StatusMisdirectedRequest)
}

// An attempt forwards a request once.
type attempt struct {
	*delivery
	owner  owner
	target endpoint
	limit  time.Duration

	number string
	held   *heldBody
	ctx    context.Context
	err    error

	mu          sync.Mutex
	hasResponse bool // or an error
}

// forward returns nil if it has answered the request. Otherwise the request was certainly not handled.
func (a *attempt) forward() error {
	ctx, cancel := context.WithCancelCause(a.r.Context())
	defer cancel(nil)
	a.ctx = ctx
	a.number = strconv.FormatUint(rand.Uint64(), 36)
	a.held = a.body.hold()
	defer a.supervise(cancel).Stop()

	in := *a.r
	in.Body = nil // the proxy would close it
	proxy := httputil.ReverseProxy{
		Rewrite:      a.rewrite,
		Transport:    a,
		BufferPool:   buffers,
		ErrorLog:     a.proxyLog,
		ErrorHandler: func(_ http.ResponseWriter, _ *http.Request, err error) { a.err = err },
	}
	proxy.ServeHTTP(a.w, &in)

	if isUnsent := a.held.withdraw(); isUnsent || a.err == nil || a.err == errRefused {
		return a.err
	}
	if a.r.Context().Err() == nil {
		a.warn("a forwarded request has failed, and may have been handled", a.name, a.err)
	}
	http.Error(a.w, "router: the request has failed, and may have been handled", http.StatusBadGateway)
	return nil
}

// supervise cancels an attempt whose owner is silent. A dead machine resets no connection.
func (a *attempt) supervise(cancel context.CancelCauseFunc) *time.Timer {
	var waited, replacedFor time.Duration
	var timer *time.Timer
	a.mu.Lock()
	defer a.mu.Unlock()
	timer = time.AfterFunc(checkInterval, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		waited += checkInterval
		if o, err := a.owners.find(a.name); replacedFor > 0 || err == nil && o.token != a.owner.token {
			replacedFor += checkInterval
		}
		switch {
		case a.hasResponse:
		case replacedFor > formerOwnerPatience, (replacedFor > 0 || waited >= a.limit) && a.held.withdraw():
			cancel(errNoAnswer)
		default:
			timer.Reset(checkInterval)
		}
	})
	return timer
}

// rewrite makes the request look to the owner as it has looked to this process.
func (a *attempt) rewrite(p *httputil.ProxyRequest) {
	in, out := p.In, p.Out
	out.URL.RawQuery = in.URL.RawQuery
	if in.RequestURI != in.URL.RequestURI() { // middleware has changed the path, and the owner's will do that again
		if original, err := url.ParseRequestURI(in.RequestURI); err == nil {
			out.URL = original
		}
	}
	out.URL.Scheme, out.URL.Host = a.target.scheme, a.target.hostPort()
	for _, name := range [...]string{"Forwarded", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		if values := in.Header[name]; values != nil {
			out.Header[name] = values
		}
	}
	// The owner may trust this process as a proxy. So the last entry must not be one that the client has chosen.
	if client, _, err := net.SplitHostPort(in.RemoteAddr); err == nil {
		out.Header.Set("X-Forwarded-For", strings.Join(append(in.Header.Values("X-Forwarded-For"), client), ", "))
	}

	out.Header.Set(forwardedHeader, a.number)
	out.Header.Set("Expect", "100-continue")
	out.Trailer = in.Trailer // the server fills it at the end of the body
	out.ProtoMajor, out.ProtoMinor = 1, 1
	out.Body, out.GetBody = a.held, nil // so the transport repeats nothing by itself
	if out.ContentLength <= 0 {         // even an empty body must be asked for
		out.ContentLength, out.TransferEncoding = -1, []string{"chunked"}
	}
}

// RoundTrip sends the request for the proxy.
func (a *attempt) RoundTrip(out *http.Request) (*http.Response, error) {
	relay := httptrace.ContextClientTrace(out.Context()).Got1xxResponse
	ctx := httptrace.WithClientTrace(a.ctx, &httptrace.ClientTrace{
		Got100Continue: a.held.allow,
		Got1xxResponse: func(code int, header textproto.MIMEHeader) error {
			if code == http.StatusContinue { // the client may not have asked for one
				return nil
			}
			return relay(code, header)
		},
	})
	resp, err := a.transport.RoundTrip(out.WithContext(ctx))
	a.mu.Lock()
	a.hasResponse = true
	a.mu.Unlock()
	if err != nil {
		return nil, err
	}
	if resp.Header.Get(refusedHeader) == a.number {
		err = errRefused
	} else if a.ctx.Err() != nil {
		err = context.Cause(a.ctx)
	}
	if err != nil {
		_ = resp.Body.Close()
		return nil, err
	}
	for name := range resp.Header { // middleware has set some in both processes, and a browser refuses two for CORS
		delete(a.w.Header(), name)
	}
	if a.body.isPartlyRead() {
		// Otherwise the server would drop the rest of the body. HTTP/2 needs no such call.
		_ = http.NewResponseController(a.w).EnableFullDuplex()
	}
	return resp, nil
}

// buffers saves a large allocation for each response, and for each copy of a body.
var buffers = new(bufferPool)

type buffer [32 << 10]byte

type bufferPool struct{ pool sync.Pool }

func (p *bufferPool) Get() []byte {
	if b, ok := p.pool.Get().(*buffer); ok {
		return b[:]
	}
	return new(buffer)[:]
}

func (p *bufferPool) Put(b []byte) { p.pool.Put((*buffer)(b)) }
