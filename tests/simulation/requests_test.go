package simulation

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockservice"
)

// A call is one attempt of a caller of the lock service.
type call struct {
	method   string
	body     map[string]any
	claim    int
	patience time.Duration // after which the caller hangs up
	to       *process      // nil for any replica
	avoid    []*process    // replicas that have failed the previous attempts
	renewal  bool          // a lease runs meanwhile
	earlier  bool          // the replica serves it as an earlier release would, which accepts requests without numbers
}

// An answer has the fields of all responses and errors. Code is "silence" if there was none.
type answer struct {
	Session                    string `json:"session_id"`
	Numbered, Granted, Waiting bool
	Token                      json.Number
	Lease                      int64 `json:"lease_ms"`
	Slots                      []int
	Lost                       []lostHold
	Code, Message              string

	sent   moment
	copies int // of the request that were sent
	tried  []*process
}

type lostHold struct{ Number json.Number }

const silence = "silence"

// unknown reports whether the call may or may not have taken effect.
func (a *answer) unknown() bool {
	return slices.Contains([]string{silence, "unavailable", "deadline_exceeded", "canceled"}, a.Code)
}

// needsNumbers reports whether the call was refused because its session has no numbers.
func (a *answer) needsNumbers() bool {
	return a.Code == "invalid_argument" && strings.Contains(a.Message, `"numbered":true}`)
}

// A route is what befalls one copy of a request.
type route struct {
	there, back time.Duration // never: it is lost
	hangUp      time.Duration // how long the handler takes to see that its caller has gone
	deadline    bool          // the request tells the handler of the caller's patience
}

// disturbRequests has the requests of one process lost, delayed and duplicated for a while.
func (w *world) disturbRequests(e Event, d dice) {
	if all := w.ofKind(kindNumbered, kindUnnumbered); len(all) > 0 {
		f := w.begin(badRequests, pick(d, all...).name, "")
		pause(w.ctx, 2*e.For+w.TTL)
		w.note(func() { f.Note = "over" })
		w.finish(f, 2*w.TTL)
		pause(w.ctx, 2*w.TTL)
	}
}

func (w *world) hasBadRequests(l *life) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.history.Faults, func(f *Fault) bool { return f.Kind == badRequests && f.Process == l.Process && f.Note == "" })
}

// drawRoutes returns the routes of a request and of its copies.
func (w *world) drawRoutes(d dice, l *life, c *call) []route {
	r := route{there: d.upTo(time.Millisecond), back: d.upTo(time.Millisecond), deadline: d.chance(.5)}
	r.hangUp = r.there
	if !w.hasBadRequests(l) {
		return []route{r}
	}
	late := func() time.Duration { return d.upTo(pick(d, w.Election/2, 2*w.Election, w.TTL)) }
	r.hangUp = pick(d, r.hangUp, late(), never)
	switch d.IntN(12) {
	case 0:
		r.there = never
	case 1:
		r.back = never
	case 2:
		r.there = late()
	case 3:
		r.back = late()
	case 4, 5: // a proxy cuts the connection
		c.patience = d.upTo(min(c.patience, w.Election))
	case 6, 7, 8:
		return []route{r, {there: late(), back: never, hangUp: pick(d, late(), never)}}
	}
	return []route{r}
}

// send makes a call at any replica, and waits for the answer until the caller's patience, or its life, is over.
func (w *world) send(d dice, l *life, c call) answer {
	sent, routes := w.now(), w.drawRoutes(d, l, &c)
	answers, gone := make(chan answer, 2*len(routes)), make(chan struct{})
	var tried []*process
	for _, r := range routes {
		for _, to := range w.backends(d, c) {
			tried = append(tried, to)
			w.background.Go(func() { w.deliver(l, c, r, to, gone, answers) })
		}
	}
	t := time.NewTimer(c.patience)
	defer t.Stop()
	a := answer{Code: silence}
	select {
	case a = <-answers:
	case <-t.C:
	case <-l.ctx.Done():
	}
	if !read(w, &l.hosted.silent) {
		close(gone)
	}
	a.sent, a.copies, a.tried = sent, len(routes), tried
	return a
}

// backends returns the replicas that a request goes to. A replica that is still starting lets a call wait, and a fast lease leaves
// no time for a second attempt. So a renewal that goes there is hedged to one that is ready.
func (w *world) backends(d dice, c call) []*process {
	starting := func(p *process) bool {
		l := read(w, &p.life)
		return l != nil && read(w, &l.Ready) == 0
	}
	all := w.ofKind(kindReplica)
	if rest := slices.DeleteFunc(slices.Clone(all), func(p *process) bool { return slices.Contains(c.avoid, p) }); len(rest) > 0 {
		all = rest
	}
	to := cmp.Or(c.to, pick(d, all...))
	if others := slices.DeleteFunc(slices.Clone(all), starting); c.renewal && c.to == nil && starting(to) && len(others) > 0 {
		return []*process{to, pick(d, others...)}
	}
	return []*process{to}
}

// deliver carries one copy of a request to the handler of a replica, and the answer back.
func (w *world) deliver(from *life, c call, r route, to *process, gone <-chan struct{}, answers chan<- answer) {
	if r.there == never {
		return
	}
	body, _ := json.Marshal(c.body)
	record := &Request{Life: from.Name, Method: c.method, Claim: c.claim, Sent: w.now(), WithToken: c.body["token"] != nil}
	ctx, hangUp := context.WithCancel(w.ctx)
	defer hangUp()
	w.background.Go(func() {
		select {
		case <-gone:
			if pause(ctx, r.hangUp) {
				w.note(func() { record.HungUp = w.now() })
				hangUp()
			}
		case <-ctx.Done():
		}
	})
	pause(w.ctx, r.there)
	to.clock.Awake()
	l := read(w, &to.life)
	if l == nil {
		answers <- answer{Code: "unavailable", Message: "connection refused"}
		return
	}
	served := ctx
	if c.earlier {
		served = lockservice.ProbeAsEarlierRelease(ctx)
	}
	request := httptest.NewRequestWithContext(served, http.MethodPost, "/quorumlock.v1.LockService/"+c.method, bytes.NewReader(body))
	request.RemoteAddr = from.Process + ":1"
	request.Header.Set("Content-Type", "application/json")
	if r.deadline {
		request.Header.Set("Connect-Timeout-Ms", fmt.Sprint(c.patience.Milliseconds()+1))
	}
	w.note(func() {
		record.Replica, record.Delivered, record.Done, record.Body = l.Name, w.now(), never, withoutSecret(body, c.body["session_id"])
		w.history.Requests = append(w.history.Requests, record)
	})
	response := httptest.NewRecorder()
	l.replica.handler.ServeHTTP(response, request)
	var a answer
	if err := json.Unmarshal(response.Body.Bytes(), &a); err != nil {
		w.surprise("%s: %s answers %q", from.Name, c.method, response.Body)
	}
	w.note(func() { record.Done, record.Answer = w.now(), withoutSecret(response.Body.Bytes(), a.Session) })
	if read(w, &l.Exit) != byCrash && r.back != never && pause(w.ctx, r.back) {
		answers <- a
	}
}

// withoutSecret leaves out the id of a session, which is another one in each run.
func withoutSecret(text []byte, id any) string {
	if id, _ := id.(string); id != "" {
		return strings.ReplaceAll(string(text), id, "")
	}
	return string(text)
}
