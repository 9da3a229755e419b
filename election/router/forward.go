package router

import (
	"context"
	"errors"
	"fmt"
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
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
)

// A connection that breaks does not show whether its request was handled. And a server that shuts down breaks connections on
// which a request has just arrived. So the sender holds the body back until the receiver asks for it with 100 Continue, and the
// receiver handles nothing before the body has begun. Until then, the sender may try again.

const (
	// forwardedHeader marks a forwarded request, with a random number. A receiver that has not handled the request returns the
	// number in refusedHeader. No handler sees the number, so none can fake a refusal by echoing a header.
	forwardedHeader = "Quorumlock-Forwarded"
	refusedHeader   = "Quorumlock-Refused"
	// routedHeader marks the response to a forwarded request that has reached a router.
	routedHeader = "Quorumlock-Routed"

	// firstAttemptLimit is how long the first attempt waits until an owner asks for the body.
	firstAttemptLimit = 2 * time.Second
	// checkInterval is how often an attempt without a response checks its limit and its owner.
	checkInterval = 250 * time.Millisecond
	// formerOwnerPatience is how long a response may take after the lock has gone to another process. The former owner has
	// then probably died. But the view that has named it may have been old, so it may also have just got the lock back.
	formerOwnerPatience = 10 * time.Second
)

var (
	errRefused  = errors.New("the process has no term for it")
	errNoAnswer = errors.New("the process does not respond")
	errNoRouter = errors.New("the response is not from a router. Check the address that the owner passes to router.New, its routes and its middleware")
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

	number   string
	held     *heldBody
	ctx      context.Context
	cancel   context.CancelCauseFunc
	err      error
	isRouted atomic.Bool // a response had routedHeader

	mu          sync.Mutex
	hasResponse bool // or an error
}

// forward returns nil if it has answered the request. Otherwise the request was certainly not handled.
func (a *attempt) forward() error {
	ctx, cancel := context.WithCancelCause(a.r.Context())
	defer cancel(nil)
	a.ctx, a.cancel = ctx, cancel
	a.number = strconv.FormatUint(rand.Uint64(), 36)
	a.held = a.body.hold()
	defer a.supervise().Stop()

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

	isUnsent := a.held.withdraw()
	if a.err == nil || a.hasResponse && (a.err == errRefused || isUnsent && !errors.Is(a.err, errNoRouter)) {
		return a.err
	}
	a.answerFailure()
	return nil
}

// answerFailure answers a request that must not be tried again.
func (a *attempt) answerFailure() {
	bodyErr := a.body.failure()
	_, isTooLarge := errors.AsType[*http.MaxBytesError](bodyErr)
	switch {
	case isTooLarge:
		http.Error(a.w, "router: the body is too large", http.StatusRequestEntityTooLarge)
	case bodyErr == errBodyIsGone:
		a.warn(notDelivered, a.name, bodyErr)
		http.Error(a.w, "router: this request cannot be forwarded", http.StatusInternalServerError)
	case bodyErr != nil, !a.hasResponse: // without a response, the proxy has not even tried
		http.Error(a.w, "router: this request cannot be forwarded", http.StatusBadRequest)
	default:
		if a.r.Context().Err() == nil {
			a.warn("a forwarded request has failed, and may have been handled", a.name, a.err)
		}
		http.Error(a.w, "router: the request has failed, and may have been handled", http.StatusBadGateway)
	}
}

// supervise cancels an attempt whose owner is silent. A dead machine resets no connection.
func (a *attempt) supervise() *time.Timer {
	var waited, replacedFor time.Duration
	var timer *time.Timer
	a.mu.Lock()
	defer a.mu.Unlock()
	timer = time.AfterFunc(checkInterval, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		waited += checkInterval
		if o, err := a.owners.find(a.name); replacedFor > 0 || err == nil && o.session != a.owner.session {
			replacedFor += checkInterval
		}
		switch {
		case a.hasResponse:
		case replacedFor > formerOwnerPatience, (replacedFor > 0 || waited >= a.limit) && a.held.withdraw():
			a.cancel(errNoAnswer)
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
			a.takeMark(http.Header(header)) // a handler may clear its headers afterwards, as ReverseProxy does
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
	if err := a.check(resp); err != nil {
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
	if a.serving != nil && strings.HasPrefix(resp.Header.Get("Content-Type"), "text/event-stream") && resp.StatusCode == http.StatusOK {
		resp.Body = newEventStream(a.serving, resp.Body, func() { a.cancel(nil) })
	}
	return resp, nil
}

func (a *attempt) takeMark(header http.Header) {
	if len(header[routedHeader]) > 0 {
		a.isRouted.Store(true)
		delete(header, routedHeader)
	}
}

// check returns an error if a response must not reach the client.
func (a *attempt) check(resp *http.Response) error {
	a.takeMark(resp.Header)
	switch {
	case resp.Header.Get(refusedHeader) == a.number:
		return errRefused
	case a.ctx.Err() != nil:
		return context.Cause(a.ctx)
	case a.isRouted.Load(), !a.target.isURL, resp.StatusCode == http.StatusSwitchingProtocols: // a handler writes the last by itself
		return nil
	}
	err := fmt.Errorf("%s from %s: %w", resp.Status, check.Quote(a.target.String()), errNoRouter)
	mayBeCached := a.r.Method == http.MethodGet || a.r.Method == http.MethodHead
	if resp.StatusCode < http.StatusMultipleChoices && !mayBeCached { // the client would take its request for handled
		return err
	}
	a.warn("a forwarded request was answered before it reached the route", a.name, err)
	return nil
}
