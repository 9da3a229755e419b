// Package recipes has the code of docs/RECIPES.md, and tries it.
package recipes

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"

	"github.com/riverqueue/river"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/fencing/httpfence"
)

func oneAtATime(node *quorumlock.Node, resource func(*http.Request) string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		patience, stop := context.WithTimeout(r.Context(), 5*time.Second)
		defer stop()
		hold, err := node.Acquire(patience, resource(r), quorumlock.MaxQueue(20))
		if err != nil {
			slog.Warn("a request did not get its lock", "err", err)
			status := app.HTTPStatus(err) // 409 after waiting 5 s, 429 if 20 are waiting, 503 without a quorum
			http.Error(w, http.StatusText(status), status)
			return
		}
		defer hold.Release(r.Context())
		ctx, cancel := hold.Context(r.Context()) // canceled if the lock is lost
		defer cancel()
		next.ServeHTTP(w, r.WithContext(httpfence.NewContext(ctx, hold.Name(), hold.Token())))
	})
}

func byTenant(node *quorumlock.Node, next http.Handler) *router {
	return &router{node: node, next: next, name: func(r *http.Request) string { return "tenant/" + r.PathValue("tenant") }}
}

func leadTenants(ctx context.Context, rt *router, self string, tenants func(context.Context) ([]string, error)) error {
	return election.Spread(ctx, rt.node, "tenant/", tenants, func(ctx context.Context, _ string, term *election.Term) error {
		rt.add(term)
		<-ctx.Done()
		return nil
	}, election.Value(self))
}

type router struct {
	node  *quorumlock.Node
	name  func(*http.Request) string // the election whose leader must handle the request
	next  http.Handler
	terms sync.Map // the terms of this process, by name
}

// add lets this process handle the requests of an election until the term ends.
func (rt *router) add(term *election.Term) {
	rt.terms.Store(term.Name(), term)
	go func() {
		<-term.Done()
		rt.terms.CompareAndDelete(term.Name(), term)
	}()
}

func (rt *router) handle(w http.ResponseWriter, r *http.Request, term *election.Term) {
	ctx, cancel := term.Context(r.Context()) // canceled when the term ends
	defer cancel()
	r.Header.Del("To-Leader")
	r.Header.Del("Expect")
	rt.next.ServeHTTP(w, r.WithContext(httpfence.NewContext(ctx, term.Name(), term.Token())))
}

func (rt *router) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 1<<20)) // each attempt needs the body
	if err != nil {
		http.Error(w, "the body is incomplete or too large", http.StatusBadRequest)
		return
	}
	r.ContentLength = int64(len(body))
	r.TransferEncoding = nil
	patience, stop := context.WithTimeout(r.Context(), 15*time.Second)
	defer stop()
	for ; patience.Err() == nil; time.Sleep(100 * time.Millisecond) {
		r.Body = io.NopCloser(bytes.NewReader(body))
		if rt.try(patience, w, r) {
			return
		}
	}
	http.Error(w, "no leader at the moment", http.StatusServiceUnavailable)
}

func (rt *router) try(ctx context.Context, w http.ResponseWriter, r *http.Request) (answered bool) {
	name := rt.name(r)
	if term, ok := rt.terms.Load(name); ok && term.(*election.Term).Err() == nil {
		rt.handle(w, r, term.(*election.Term))
		return true
	}
	if r.Header.Get("To-Leader") != "" { // a second hop could be a loop, so the sender tries again
		w.Header().Set("Not-Leader", "true")
		w.WriteHeader(http.StatusServiceUnavailable)
		return true
	}
	leader, err := election.LeaderOf(ctx, rt.node, name)
	return err == nil && forward(w, r, leader.Value)
}

// forward returns false, and writes no response, if the request has certainly not been handled.
func forward(w http.ResponseWriter, r *http.Request, address string) (answered bool) {
	body := &heldBody{ReadCloser: r.Body}
	out := r.Clone(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{Got100Continue: body.release}))
	out.Body = body
	out.ProtoMajor, out.ProtoMinor = 1, 1
	out.URL.Scheme, out.URL.Host = "http", address
	out.Header.Set("To-Leader", "true")
	out.Header.Set("Expect", "100-continue")
	out.TransferEncoding = []string{"chunked"} // so that the receiver must ask even for an empty body
	resp, err := transport.RoundTrip(out)
	if err != nil {
		if body.isReleased.Load() {
			http.Error(w, "the leader may have handled the request", http.StatusBadGateway)
		}
		return body.isReleased.Load()
	}
	defer resp.Body.Close()
	if resp.Header.Get("Not-Leader") != "" {
		return false
	}
	relay(w, resp)
	return true
}

// A heldBody is sent only once the receiver has asked for it.
type heldBody struct {
	io.ReadCloser
	isReleased atomic.Bool
}

func (b *heldBody) release() { b.isReleased.Store(true) }

func (b *heldBody) Read(p []byte) (int, error) {
	if !b.isReleased.Load() {
		return 0, errors.New("the receiver does not respond")
	}
	return b.ReadCloser.Read(p)
}

var transport = &http.Transport{
	DialContext:           (&net.Dialer{Timeout: 2 * time.Second}).DialContext,
	DisableKeepAlives:     true,            // only a new connection shows quickly that a machine is dead
	ExpectContinueTimeout: 2 * time.Second, // then the receiver counts as frozen
}

func relay(w http.ResponseWriter, resp *http.Response) {
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	if _, err := io.Copy(w, resp.Body); err != nil {
		panic(http.ErrAbortHandler) // the client must not take a part for the whole response
	}
}

type invoiceArgs struct {
	Customer string `json:"customer"`
}

func (invoiceArgs) Kind() string { return "invoice" }

type invoiceWorker struct {
	river.WorkerDefaults[invoiceArgs]
	node    *quorumlock.Node
	invoice func(ctx context.Context, customer string, token fencing.Token) error
}

func (w *invoiceWorker) Work(ctx context.Context, job *river.Job[invoiceArgs]) error {
	hold, err := w.node.TryAcquire(ctx, "customer/"+job.Args.Customer)
	if errors.Is(err, quorumlock.ErrHeld) || errors.Is(err, quorumlock.ErrNoQuorum) {
		return river.JobSnooze(5 * time.Second) // does not count as an attempt, and frees the worker
	}
	if err != nil {
		return err
	}
	defer hold.Release(ctx)
	held, cancel := hold.Context(ctx)
	defer cancel()
	return w.invoice(held, job.Args.Customer, hold.Token())
}

type cache interface {
	Get(key string) (value string, ok bool)
	Set(key, value string)
}

func cached(ctx context.Context, node *quorumlock.Node, c cache, key string, build func(context.Context) (string, error)) (string, error) {
	value, ok := c.Get(key)
	if ok {
		return value, nil
	}
	err := node.Do(ctx, "fast/cache/"+key, func(ctx context.Context, _ fencing.Token) (err error) {
		if value, ok = c.Get(key); ok {
			return nil // another caller built the entry while this caller waited
		}
		if value, err = build(ctx); err == nil {
			c.Set(key, value)
		}
		return err
	})
	return value, err
}

func atMostTen(ctx context.Context, node *quorumlock.Node, call func(context.Context) error) error {
	return node.Do(ctx, "bank api", func(ctx context.Context, _ fencing.Token) error {
		return call(ctx)
	}, quorumlock.Limit(10))
}

func unlessRunning(ctx context.Context, node *quorumlock.Node, job string, run func(context.Context) error) error {
	hold, err := node.TryAcquire(ctx, "job/"+job, quorumlock.MinHold(time.Minute), quorumlock.MaxHold(time.Hour))
	if errors.Is(err, quorumlock.ErrHeld) {
		return nil // another process is running the job, or started it less than a minute ago
	}
	if err != nil {
		return err
	}
	defer hold.Release(ctx)
	held, cancel := hold.Context(ctx) // canceled if the lock is lost, or before the hour is over
	defer cancel()
	return run(held)
}

func machine(ctx context.Context, node *quorumlock.Node) (*quorumlock.Hold, error) {
	return node.Acquire(ctx, "machines", quorumlock.Limit(1024), quorumlock.LockDelay(10*time.Second))
}

func snowflake(machine *quorumlock.Hold, now time.Time, sequence int64) (int64, error) {
	if err := machine.Err(); err != nil {
		return 0, err // another process may get this number soon, so acquire a new number
	}
	epoch := time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC) // the 41 bits of the timestamp last until 2095
	return now.Sub(epoch).Milliseconds()<<22 | int64(machine.Slots()[0])<<12 | sequence, nil
}

func runAlone(ctx context.Context, node *quorumlock.Node, command string, args ...string) error {
	return node.Do(ctx, "migrations/billing", func(ctx context.Context, _ fencing.Token) error {
		return exec.CommandContext(ctx, command, args...).Run() // killed if the lock is lost
	})
}
