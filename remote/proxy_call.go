package remote

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync/atomic"
	"time"
)

const (
	// hedgeDelay is the wait before a parallel attempt. Only KeepAlive (a session renewal) is hedged. The delay is well
	// above its usual latency, which by default is up to 125 ms of batching plus a Raft commit.
	hedgeDelay = 500 * time.Millisecond

	retryWindow     = 3 * time.Second        // how long to retry after the first failure; outlasts an election by default
	retryDelay      = 200 * time.Millisecond // wait after all replicas have failed
	maxRetryWindows = 25                     // how many retry windows a long-lived call (such as Acquire or Watch) gets
)

var (
	errUnresponsive       = errors.New("the replica does not respond to probes, but other replicas do")
	errMayHaveTakenEffect = errors.New("the call may have taken effect")
)

// A proxyCall is one RPC that the proxy forwards. It may take several attempts on different replicas.
type proxyCall struct {
	pool *replicaPool
	callPolicy
	request  *http.Request
	body     []byte    // buffered request body; nil if callPolicy.passthrough is set, which streams the body instead
	deadline time.Time // the caller's deadline; zero if there is none
}

// RoundTrip implements http.RoundTripper. It is called once for each proxyCall.
func (c *proxyCall) RoundTrip(r *http.Request) (*http.Response, error) {
	c.request = r
	a, err := c.send()
	switch {
	case err != nil:
		return nil, err
	case a.firstMessage != nil:
		return newWatchRelay(c, a), nil
	}
	return a.resp, nil
}

// send tries replicas until one serves the call. If none does, it returns the last UNAVAILABLE response, or an error if
// no replica responded at all.
func (c *proxyCall) send() (*attempt, error) {
	ctx := c.request.Context()
	f := failover{call: c, results: make(chan *attempt), stopped: make(chan struct{}), nextTimer: time.NewTimer(0)}
	defer f.stop()
	if c.probeFirst {
		timeout := retryWindow
		if !c.deadline.IsZero() {
			timeout = min(timeout, time.Until(c.deadline)/2)
		}
		f.probeRound = c.pool.waitForHealthy(ctx, c.request.Header, timeout)
	}
	for {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-f.nextTimer.C:
			if !f.startNext() && len(f.inflight) == 0 {
				return f.lastFailure, f.lastFailure.err
			}
		case a := <-f.results:
			if f.handleResult(a) {
				return a, a.err
			}
		}
	}
}

// A failover holds the retry and hedging state of one proxyCall.send.
type failover struct {
	call       *proxyCall
	probeRound uint64        // replicas that passed this round of health probes are preferred; 0 for none
	nextTimer  *time.Timer   // fires when the next attempt is due
	results    chan *attempt // receives each attempt when it has a response or an error
	stopped    chan struct{} // closed when send returns

	inflight      []*attempt  // attempts without a result, oldest first
	tried         []*upstream // replica addresses tried since the last retryDelay
	lastFailure   *attempt    // the failed attempt to report to the caller
	retryDeadline time.Time   // end of the retry window; zero before the first failure
	windows       int         // retry windows started so far
}

// startNext starts the next attempt, or schedules a delay if every replica has been tried. It returns false if the
// retry window or the caller's deadline leaves no time for that.
func (f *failover) startNext() bool {
	c := f.call
	tooLate := func(delay time.Duration) bool {
		startAt := time.Now().Add(delay)
		return f.lastFailure != nil && (startAt.After(f.retryDeadline) || !c.deadline.IsZero() && !startAt.Before(c.deadline))
	}
	if tooLate(0) {
		return false
	}
	u, poolSize := c.pool.pick(c.request.Header, f.tried, f.probeRound)
	if u == nil { // all were tried, but there may be a new leader soon
		f.tried = f.tried[:0]
		for _, a := range f.inflight {
			f.tried = append(f.tried, a.upstream)
		}
		f.nextTimer.Reset(retryDelay)
		return !tooLate(retryDelay)
	}
	a := c.newAttempt(u)
	f.tried, f.inflight = append(f.tried, u), append(f.inflight, a)
	go func() {
		a.run()
		select {
		case f.results <- a:
		case <-f.stopped:
		}
	}()
	if c.hedged && len(f.inflight) <= poolSize/2 { // hedge up to a majority, which includes a working replica if there is a quorum
		f.nextTimer.Reset(hedgeDelay)
	}
	return true
}

// handleResult records the result of an attempt, and reports whether it is the final result of the call.
func (f *failover) handleResult(a *attempt) bool {
	c, i := f.call, slices.Index(f.inflight, a)
	if a.err == nil && !a.unavailable {
		for _, overtaken := range f.inflight[:i] { // these started earlier and are still pending; make later calls avoid their replicas
			c.pool.markFailing(overtaken.upstream)
		}
		f.inflight = slices.Delete(f.inflight, i, i+1)
		return true
	}
	f.inflight = slices.Delete(f.inflight, i, i+1)
	if a.cancel(nil); c.request.Context().Err() != nil { // the call was canceled, so do not blame the replica
		return false
	}
	c.pool.markFailing(a.upstream)
	if !c.retryable && a.connected.Load() {
		if a.err != nil {
			a.err = fmt.Errorf("%w; %w", a.err, errMayHaveTakenEffect)
		}
		return true
	}
	// A long-lived call may outlive several replicas, so a failure can start a new retry window. It does so only if the
	// replica passed a probe during the attempt, which shows that it was working and not just slow to fail. Probes in
	// the first probeInterval do not count, since they may have started before the attempt.
	if f.lastFailure == nil || c.longLived && f.windows < maxRetryWindows && c.pool.passedProbeSince(a.upstream, a.startedAt.Add(probeInterval)) {
		f.retryDeadline = time.Now().Add(retryWindow)
		f.windows++
	}
	if f.lastFailure == nil || a.unavailable || !f.lastFailure.unavailable {
		f.lastFailure = a
	}
	f.nextTimer.Reset(0)
	return false
}

func (f *failover) stop() {
	f.nextTimer.Stop()
	close(f.stopped)
	for _, a := range f.inflight {
		a.cancel(nil)
	}
}

// An attempt is one copy of a call, sent to one replica. It lasts until it is canceled or the call ends.
type attempt struct {
	call      *proxyCall
	upstream  *upstream
	transport *http.Transport
	startedAt time.Time
	ctx       context.Context
	cancel    context.CancelCauseFunc
	connected atomic.Bool // a connection was made, so the replica may have received the request

	resp         *http.Response
	firstMessage envelope // first length-prefixed message of a Watch stream; the rest is in resp.Body
	unavailable  bool     // resp reports that the replica cannot serve the call
	err          error
}

// newAttempt prepares an attempt on u and starts monitoring it. The caller sends it with attempt.run.
func (c *proxyCall) newAttempt(u *upstream) *attempt {
	a := &attempt{call: c, upstream: u, startedAt: time.Now()}
	a.ctx, a.cancel = context.WithCancelCause(c.request.Context())
	transport, unresponsiveCh, release := c.pool.acquireTransport(u, c.longLived)
	if a.transport = transport; !c.retryable && !c.passthrough {
		unresponsiveCh = nil // never abort: the replica may just be slow, and the call cannot be repeated elsewhere
	}
	go func() {
		defer release()
		a.monitor(unresponsiveCh)
	}()
	return a
}

// monitor triggers probes of the replicas while the attempt is in flight, and cancels the attempt if its replica is
// marked unresponsive.
func (a *attempt) monitor(unresponsiveCh <-chan struct{}) {
	timer := time.NewTimer(probeInterval)
	defer timer.Stop()
	for {
		select {
		case <-a.ctx.Done():
			return
		case <-unresponsiveCh:
			a.cancel(errUnresponsive)
			return
		case <-timer.C:
		}
		interval := probeInterval
		if a.call.longLived && time.Since(a.startedAt) > longProbeInterval {
			interval = longProbeInterval
		}
		a.call.pool.maybeProbe(a.call.request.Header, interval)
		timer.Reset(max(interval/2, probeInterval))
	}
}

// run sends the request and stores the outcome in a.
func (a *attempt) run() {
	if a.resp, a.err = a.transport.RoundTrip(a.newRequest()); a.err == nil {
		a.err = a.readResponse()
	}
	if a.err != nil {
		if cause := context.Cause(a.ctx); cause == errUnresponsive {
			a.err = cause
		}
		a.err = fmt.Errorf("%s: %w", redactURL(a.upstream.url), a.err)
	}
}

func (a *attempt) newRequest() *http.Request {
	c := a.call
	onConnect := func() {}
	r := c.request.Clone(httptrace.WithClientTrace(a.ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) {
		if !a.connected.Swap(true) {
			onConnect()
		}
	}}))
	r.URL, r.Host = a.upstream.url.JoinPath(c.request.URL.Path), ""
	r.URL.RawQuery = c.request.URL.RawQuery
	setBasicAuth(r)
	if !c.deadline.IsZero() {
		setTimeout(r.Header, time.Until(c.deadline))
	}
	if c.watch {
		r.Header.Del("Accept-Encoding") // the proxy parses the stream's envelopes, so the body must not be compressed
	}
	switch {
	case c.passthrough && r.Body != nil:
		// Copy the body through a pipe, because the transport cannot abort a stream while it is blocked reading the
		// caller's body. The copy starts only once connected, so that a failed dial leaves the body unread for the next
		// attempt.
		pr, pw := io.Pipe()
		context.AfterFunc(a.ctx, func() { _ = pr.Close() })
		r.Body, onConnect = pr, func() {
			go func() {
				_, err := io.Copy(pw, c.request.Body)
				_ = pw.CloseWithError(err)
			}()
		}
	case len(c.body) == 0:
		r.Body, r.ContentLength = nil, 0
	default:
		r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(c.body)), nil }
		r.Body, _ = r.GetBody()
		r.ContentLength = int64(len(c.body))
	}
	return r
}

// readResponse reads enough of the response to decide whether the replica served the call. It reads a unary response
// completely, since a replica may freeze partway through.
func (a *attempt) readResponse() error {
	resp := a.resp
	if a.call.passthrough {
		return nil
	}
	var body []byte
	if a.call.watch && resp.StatusCode == http.StatusOK {
		first, err := readEnvelope(resp.Body)
		if err != nil && err != io.EOF {
			return err
		}
		if err == nil && !first.isEndOfStream() {
			a.firstMessage = first
			return nil
		}
		body = first
	}
	defer resp.Body.Close()
	rest, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes+1))
	if err != nil {
		return err
	}
	if len(rest) > maxResponseBytes {
		return fmt.Errorf("the response is larger than %d bytes", maxResponseBytes)
	}
	body = append(body, rest...)
	a.unavailable = isUnavailableResponse(resp, body)
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return nil
}
