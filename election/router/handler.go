package router

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/routing"
)

const (
	// patience is how long a request waits for a term. It covers the failover from a dead process that also led the Raft group.
	patience = 30 * time.Second
	// mistakePatience is how long it waits in a state that is either brief or a mistake of the program.
	mistakePatience = 2 * time.Second
	// successorPatience is how long a singleton that has failed here may take to start in a process that waits for it.
	successorPatience = 100 * time.Millisecond

	// A waiting request looks its owner up again after these delays. That is cheap, unlike another attempt at the same owner.
	minLookupDelay  = time.Millisecond
	maxLookupDelay  = 50 * time.Millisecond
	maxAttemptDelay = 500 * time.Millisecond

	// warningInterval is the shortest time between two equal warnings of a route. In an outage, each request would log one.
	warningInterval = 10 * time.Second
)

var (
	errNoAddress = errors.New("its process publishes no address. That process needs a router for this election, and no election.Value that is not an address")
	errNoKey     = errors.New("the key function has returned an empty string. PathValue works only behind a pattern of the mux with that wildcard")
)

// A handler routes the requests for a singleton, or for the keys of a spread.
type handler struct {
	*Router
	route  routing.Route
	nameOf func(*http.Request) string // returns the name of the request's election
	owners owners
	next   http.Handler

	warnings sync.Map // a *time.Time by problem, for when it was last logged
}

func (h *handler) warn(problem, name string, err error) {
	last, _ := h.warnings.LoadOrStore(problem, new(time.Time))
	if time.Since(*last.(*time.Time)) >= warningInterval && h.warnings.CompareAndSwap(problem, last, new(time.Now())) {
		h.log.Warn(problem, "election", name, "err", err)
	}
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name := h.nameOf(r)
	if isForwarded(r) {
		w.Header().Set(routedHeader, "1")
	}
	switch {
	case h.route.IsPrefix && name == h.route.Name:
		h.warn("a request has no key", name, errNoKey)
		http.Error(w, "router: the request has no key", http.StatusNotFound)
	case h.answerHere(w, r, name):
	case isForwarded(r):
		refuse(w, r) // a second hop could be a loop, so the sender tries again
	default:
		(&delivery{handler: h, w: w, r: r, name: name, body: newRequestBody(r)}).run()
	}
}

// answerHere answers a request if this process holds the election's lock. It reports whether it has.
func (h *handler) answerHere(w http.ResponseWriter, r *http.Request, name string) bool {
	gate := h.table.Gate(name)
	if gate == nil || !h.route.Serves(gate) {
		return false
	}
	if h.serveInTerm(w, r, gate) {
		return true
	}
	b := gate.Backoff()
	if b.KeepsLock {
		answerBackoff(w, b)
	}
	return b.KeepsLock
}

func answerBackoff(w http.ResponseWriter, b routing.Backoff) {
	answerUnavailable(w, "the work for this request has failed, and starts again later", time.Until(b.Until))
}

// answerUnavailable answers a request that was certainly not handled. The text must not tell the client about the cluster.
func answerUnavailable(w http.ResponseWriter, text string, retryAfter time.Duration) {
	w.Header().Set("Retry-After", strconv.Itoa(max(int(math.Ceil(retryAfter.Seconds())), 1)))
	http.Error(w, "router: "+text, http.StatusServiceUnavailable)
}

// A delivery takes a request from outside to the process that has the term, as soon as there is one.
type delivery struct {
	*handler
	w    http.ResponseWriter
	r    *http.Request
	name string
	body *requestBody
	// serving ends when the server shuts down. It is nil unless the request wants server-sent events.
	serving context.Context

	failed        owner // the last that has not taken the request
	failure       error // why not
	attemptDelays backoff.Exponential
	retryAt       time.Time
	attemptLimit  time.Duration
}

func (d *delivery) run() {
	defer func() {
		if d.body.isPartlyRead() { // close waits for a client that has paused its upload
			_ = http.NewResponseController(d.w).Flush()
		}
		d.body.close()
	}()
	if wantsEvents(d.r) {
		d.serving = d.shutdowns.of(d.r)
	}
	start := time.Now()
	lookupDelays := backoff.Exponential{Min: minLookupDelay, Max: maxLookupDelay}
	var problem error
	var problemSince time.Time
	for {
		err := d.tryOwner()
		if err == nil {
			return
		}
		if err != problem {
			problem, problemSince = err, time.Now()
		}
		if d.giveUp(problem, time.Since(problemSince), time.Since(start)) {
			return
		}
		select {
		case <-time.After(lookupDelays.Next()):
		case <-d.r.Context().Done():
			if time.Since(start) >= mistakePatience { // or a client with a short timeout would leave no trace
				d.warn(notDelivered, d.name, problem)
			}
			answerUnavailable(d.w, notTaken, 0)
			return
		}
		if d.answerHere(d.w, d.body.restore(d.r), d.name) {
			return
		}
	}
}

const (
	notDelivered = "cannot take a request to its process"
	notTaken     = "no process has taken the request"
)

// giveUp answers the request if it should wait no longer. The problem has lasted for a part of the whole wait.
func (d *delivery) giveUp(problem error, lasted, waited time.Duration) bool {
	if problem == errUnknownKey {
		http.Error(d.w, "router: unknown key", http.StatusNotFound)
		return true
	}
	if gate := d.table.Gate(d.name); gate != nil && problem == errNoOwner && lasted >= successorPatience {
		if b := gate.Backoff(); !b.Until.IsZero() {
			answerBackoff(d.w, b)
			return true
		}
	}
	isMistake := problem == errNotRunHere || problem == errNoAddress
	if waited < patience && (!isMistake || lasted < mistakePatience) && !isTLSMistake(problem) && d.body.canSendAgain() && d.lifetime.Err() == nil {
		return false
	}
	d.warn(notDelivered, d.name, problem)
	answerUnavailable(d.w, notTaken, 0)
	return true
}

func isTLSMistake(err error) bool {
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, isPlainText := errors.AsType[tls.RecordHeaderError](err)
	return isUntrusted || isPlainText
}

// tryOwner forwards the request, unless the same owner has just failed to take it. It returns nil once the request is
// answered. Otherwise the request was certainly not handled.
func (d *delivery) tryOwner() error {
	o, err := d.owners.find(d.name)
	switch {
	case err != nil:
		return err
	case o != d.failed:
		d.attemptDelays = backoff.Exponential{Min: minLookupDelay, Max: maxAttemptDelay}
		d.attemptLimit = firstAttemptLimit
	case time.Now().Before(d.retryAt):
		return d.failure
	}
	target, ok := parseEndpoint(o.value.Value())
	if !ok || target.host == "" {
		return errNoAddress
	}
	a := &attempt{delivery: d, owner: o, target: target, limit: d.attemptLimit}
	if err = a.forward(); err == nil {
		return nil
	}
	if errors.Is(err, errNoAnswer) {
		d.attemptLimit *= 2 // the owner may only be slow
	}
	d.failed, d.failure = o, fmt.Errorf("at %s: %w", check.Quote(target.String()), err)
	d.retryAt = time.Now().Add(d.attemptDelays.Next())
	return d.failure
}
