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
	hedgeAfter = 500 * time.Millisecond // a renewal takes up to 125 ms and a commit, with the default options
	retryFor   = 3 * time.Second        // from the first failure; outlasts an election with the default options
	retryPause = 200 * time.Millisecond // after all replicas have failed
	maxMoves   = 25                     // how often a wait begins retryFor anew
)

var errSilent = errors.New("it answers no probe, and other replicas do")

// A proxyCall is one call on its way through the proxy.
type proxyCall struct {
	pool *replicaPool
	policy
	request  *http.Request
	body     []byte    // nil for a pipe
	deadline time.Time // the caller's; zero for none
}

// RoundTrip implements http.RoundTripper for the one request of the call.
func (c *proxyCall) RoundTrip(r *http.Request) (*http.Response, error) {
	c.request = r
	a, err := c.send()
	switch {
	case err != nil:
		return nil, err
	case a.first != nil:
		return newWatchRelay(c, a), nil
	}
	return a.answer, nil
}

// send tries replicas until one serves. If none does, it returns the last refusal, or an error if there was no answer at all.
func (c *proxyCall) send() (*attempt, error) {
	ctx := c.request.Context()
	f := failover{call: c, done: make(chan *attempt), over: make(chan struct{}), next: time.NewTimer(0)}
	defer f.end()
	if c.vet {
		patience := retryFor
		if !c.deadline.IsZero() {
			patience = min(patience, time.Until(c.deadline)/2)
		}
		f.round = c.pool.vet(ctx, c.request.Header, patience)
	}
	for {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-f.next.C:
			if !f.start() && len(f.running) == 0 {
				return f.last, f.last.err
			}
		case a := <-f.done:
			if f.settle(a) {
				return a, a.err
			}
		}
	}
}

// A failover is the search of a call for a replica that serves it.
type failover struct {
	call  *proxyCall
	round uint64 // of probes; replicas that served it come first
	next  *time.Timer
	done  chan *attempt
	over  chan struct{}

	running []*attempt
	tried   []*upstream // since the last pause
	last    *attempt    // the failure that the caller is told of
	giveUp  time.Time   // zero before the first failure
	moves   int
}

// start begins the next attempt, or a pause. It returns false if the time for that is over.
func (f *failover) start() bool {
	c := f.call
	over := func(in time.Duration) bool {
		then := time.Now().Add(in)
		return f.last != nil && (then.After(f.giveUp) || !c.deadline.IsZero() && !then.Before(c.deadline))
	}
	if over(0) {
		return false
	}
	u, size := c.pool.pick(c.request.Header, f.tried, f.round)
	if u == nil { // there may be a new leader soon
		f.tried = f.tried[:0]
		for _, a := range f.running {
			f.tried = append(f.tried, a.to)
		}
		f.next.Reset(retryPause)
		return !over(retryPause)
	}
	a := c.begin(u)
	f.tried, f.running = append(f.tried, u), append(f.running, a)
	go func() {
		a.run()
		select {
		case f.done <- a:
		case <-f.over:
		}
	}()
	if c.hedge && len(f.running) <= size/2 { // any majority has a replica that serves
		f.next.Reset(hedgeAfter)
	}
	return true
}

// settle notes how an attempt ended, and reports whether that is the outcome of the call.
func (f *failover) settle(a *attempt) bool {
	c, i := f.call, slices.Index(f.running, a)
	if a.err == nil && !a.refused {
		for _, overtaken := range f.running[:i] {
			c.pool.demote(overtaken.to)
		}
		f.running = slices.Delete(f.running, i, i+1)
		return true
	}
	f.running = slices.Delete(f.running, i, i+1)
	if a.cancel(nil); c.request.Context().Err() != nil { // no fault of the replica
		return false
	}
	c.pool.demote(a.to)
	if !c.repeat && a.connected.Load() {
		if a.err != nil {
			a.err = fmt.Errorf("%w; the call may have taken effect", a.err)
		}
		return true
	}
	// A wait may outlive several replicas. One that served a probe meanwhile was not just slow to fail.
	if f.last == nil || c.long && f.moves < maxMoves && c.pool.servedSince(a.to, a.begun.Add(probeEvery)) {
		f.giveUp = time.Now().Add(retryFor)
		f.moves++
	}
	if f.last == nil || a.refused || !f.last.refused {
		f.last = a
	}
	f.next.Reset(0)
	return false
}

func (f *failover) end() {
	f.next.Stop()
	close(f.over)
	for _, a := range f.running {
		a.cancel(nil)
	}
}

// An attempt is one copy of a call at one replica. It lasts until it is cancelled, or the call ends.
type attempt struct {
	call      *proxyCall
	to        *upstream
	transport *http.Transport
	begun     time.Time
	ctx       context.Context
	cancel    context.CancelCauseFunc
	connected atomic.Bool // it had a connection, so the replica may have got it

	answer  *http.Response
	first   envelope // of a Watch that has begun; the rest is in the answer's body
	refused bool     // the answer says that the replica cannot serve
	err     error
}

func (c *proxyCall) begin(u *upstream) *attempt {
	a := &attempt{call: c, to: u, begun: time.Now()}
	a.ctx, a.cancel = context.WithCancelCause(c.request.Context())
	transport, silenced, leave := c.pool.enter(u, c.long)
	if a.transport = transport; !c.repeat && !c.pipe {
		silenced = nil // the replica may only be slow, and no other one can give this answer
	}
	go func() {
		defer leave()
		a.supervise(silenced)
	}()
	return a
}

// supervise has the replicas probed for as long as the attempt lasts, and ends it if its own is found silent.
func (a *attempt) supervise(silenced <-chan struct{}) {
	tick := time.NewTimer(probeEvery)
	defer tick.Stop()
	for {
		select {
		case <-a.ctx.Done():
			return
		case <-silenced:
			a.cancel(errSilent)
			return
		case <-tick.C:
		}
		every := probeEvery
		if a.call.long && time.Since(a.begun) > probeRarely {
			every = probeRarely
		}
		a.call.pool.probe(a.call.request.Header, every)
		tick.Reset(max(every/2, probeEvery))
	}
}

func (a *attempt) run() {
	if a.answer, a.err = a.transport.RoundTrip(a.newRequest()); a.err == nil {
		a.err = a.read()
	}
	if a.err != nil {
		if cause := context.Cause(a.ctx); cause == errSilent {
			a.err = cause
		}
		a.err = fmt.Errorf("%s: %w", public(a.to.url), a.err)
	}
}

func (a *attempt) newRequest() *http.Request {
	c := a.call
	connected := func() {}
	r := c.request.Clone(httptrace.WithClientTrace(a.ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) {
		if !a.connected.Swap(true) {
			connected()
		}
	}}))
	r.URL, r.Host = a.to.url.JoinPath(c.request.URL.Path), ""
	r.URL.RawQuery = c.request.URL.RawQuery
	setBasicAuth(r)
	if !c.deadline.IsZero() {
		setTimeout(r.Header, time.Until(c.deadline))
	}
	if c.watch {
		r.Header.Del("Accept-Encoding") // the proxy reads the envelopes
	}
	switch {
	case c.pipe && r.Body != nil:
		// The transport cannot end a stream while it is blocked in the caller's body. And a failed dial is to leave that unread.
		from, to := io.Pipe()
		context.AfterFunc(a.ctx, func() { _ = from.Close() })
		r.Body, connected = from, func() {
			go func() {
				_, err := io.Copy(to, c.request.Body)
				_ = to.CloseWithError(err)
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

// read reads as much of the answer as decides whether the replica has served. That is all of a unary one, since a
// replica may freeze in the middle of it.
func (a *attempt) read() error {
	answer := a.answer
	if a.call.pipe {
		return nil
	}
	var body []byte
	if a.call.watch && answer.StatusCode == http.StatusOK {
		first, err := readEnvelope(answer.Body)
		if err != nil && err != io.EOF {
			return err
		}
		if err == nil && !first.last() {
			a.first = first
			return nil
		}
		body = first
	}
	defer answer.Body.Close()
	rest, err := io.ReadAll(io.LimitReader(answer.Body, maxAnswer+1))
	if err != nil {
		return err
	}
	if len(rest) > maxAnswer {
		return fmt.Errorf("the answer is larger than %d bytes", maxAnswer)
	}
	body = append(body, rest...)
	a.refused = unavailable(answer, body)
	answer.Body = io.NopCloser(bytes.NewReader(body))
	return nil
}
