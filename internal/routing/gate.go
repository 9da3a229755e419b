package routing

import (
	"context"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/holdctx"
)

const (
	// DrainTimeout is how long a term that is about to end waits for its requests. It leaves two of the 10 s that app.Serve
	// gives its jobs: one to find a receiver, and one for the handlers to return.
	DrainTimeout = 8 * time.Second
	// LastWordsTimeout is how long a handler can still use its connection after the term has ended. Without a limit, a slow
	// client could keep the handler from returning, and so keep the lock from moving.
	LastWordsTimeout = time.Second
	// lastResortTimeout is when such a handler counts as stuck by default.
	lastResortTimeout = 10 * time.Second
	// publishRetryDelay is the wait after the cluster has not taken a term's address.
	publishRetryDelay = time.Second
)

// A Term is an *election.Term, which this package cannot import.
type Term interface {
	Done() <-chan struct{}
	Err() error
	SetValue(ctx context.Context, value string) error
}

// A Gate admits the requests for one election in this process, and only during a term. It lasts for a call of election.Run,
// or for as long as a member of a spread wants the key.
type Gate struct {
	table  *Table
	name   string
	prefix string // of the spread, or "" for a singleton

	mu      sync.Mutex
	term    Term // nil between two terms
	termCtx context.Context
	// published is the value of the term's lock. It is "" if the program has chosen the value, which then stays.
	published string
	backoff   Backoff

	admitted   map[*Request]struct{} // nil until the term's first request
	handlers   sync.WaitGroup        // of these requests
	finite     int                   // counts those that are no streams
	isDraining bool
	onDrained  func() // set while a drain waits for requests
}

// A Request is what a gate knows of a request.
type Request struct {
	// IsStream says that the request would never finish by itself.
	IsStream bool
	// Cut makes the handler's reads and writes fail. It must not block. The gate calls it if the handler outlasts its term by
	// LastWordsTimeout, and once more as the last resort. It never calls it after Leave.
	Cut func(isLastResort bool)

	cancel context.CancelCauseFunc
}

// A Backoff is the pause of an election whose function has failed. The zero value means that there is none.
type Backoff struct {
	Until time.Time
	// KeepsLock says that no other process can lead meanwhile.
	KeepsLock bool
}

// NewGate adds a closed gate to the table, until its Remove is called. prefix is that of the key's spread, or "".
func (t *Table) NewGate(prefix, key string) *Gate {
	g := &Gate{table: t, name: prefix + key, prefix: prefix}
	t.setGate(g, false /* mayReplace */)
	return g
}

// Name returns the name of the election.
func (g *Gate) Name() string { return g.name }

// Address returns the address that a term should publish. It may be "" although a route leads to the gate.
func (g *Gate) Address() (address string, isRouted bool) { return g.table.addressOf(g) }

// Remove removes a closed gate from its table.
func (g *Gate) Remove() { g.table.removeGate(g) }

// Open admits requests for a term, whose context is termCtx. published is the value of the term's lock, or "" if
// the gate must not change it.
func (g *Gate) Open(termCtx context.Context, term Term, published string) {
	g.mu.Lock()
	g.term, g.termCtx = term, termCtx
	g.admitted = nil
	g.published = published
	g.mu.Unlock()
	g.table.setGate(g, true /* mayReplace */)
	g.publishAddress()
}

// publishAddress is for a term whose lock was requested before the route or its address was known.
func (g *Gate) publishAddress() {
	address, _ := g.Address()
	g.mu.Lock()
	defer g.mu.Unlock()
	if address == "" || g.term == nil || g.published == "" || g.published == address {
		return
	}
	g.published = address
	term := g.term
	go func() {
		for term.SetValue(context.Background(), address) != nil {
			select {
			case <-term.Done():
				return
			case <-time.After(publishRetryDelay):
			}
		}
	}()
}

// Close admits no further request for the term. If handlers are still running, it calls endTerm and waits for them.
func (g *Gate) Close(endTerm func()) {
	g.mu.Lock()
	g.term, g.termCtx = nil, nil
	g.mu.Unlock()
	if g.IsInUse() {
		endTerm()
	}
	g.handlers.Wait()
}

// Enter admits a request. It returns the term in which the request may be handled, and a child of parent that ends with that
// term. The caller must then call Leave. Enter returns nil if there is no such term.
func (g *Gate) Enter(parent context.Context, r *Request) (Term, context.Context) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.term == nil || g.isDraining || g.term.Err() != nil {
		return nil, nil
	}
	if g.admitted == nil {
		// One callback serves all requests of the term. Term.Context would take several times as long for each.
		admitted, term := make(map[*Request]struct{}), g.term
		context.AfterFunc(g.termCtx, func() { g.endRequests(admitted, term.Err()) })
		g.admitted = admitted
	}
	var ctx context.Context
	ctx, r.cancel = holdctx.WithPartOf(parent, g.term, g.termCtx)
	g.admitted[r] = struct{}{}
	g.handlers.Add(1)
	if !r.IsStream {
		g.finite++
	}
	return g.term, ctx
}

// endRequests cancels the requests of a term that has ended, and later cuts off those that are left.
func (g *Gate) endRequests(admitted map[*Request]struct{}, cause error) {
	forEach := func(do func(*Request)) (count int) {
		g.mu.Lock()
		defer g.mu.Unlock()
		for r := range admitted {
			do(r)
		}
		return len(admitted)
	}
	if forEach(func(r *Request) { r.cancel(cause) }) > 0 {
		time.AfterFunc(LastWordsTimeout, func() { forEach(func(r *Request) { r.Cut(false) }) })
		time.AfterFunc(lastResortTimeout, func() { forEach(func(r *Request) { r.Cut(true) }) })
	}
}

// IsInUse reports whether a handler is running.
func (g *Gate) IsInUse() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.admitted) > 0
}

// Leave says that the handler of a request has returned.
func (g *Gate) Leave(r *Request) {
	defer g.handlers.Done()
	r.cancel(context.Canceled)
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.admitted, r)
	if !r.IsStream {
		g.finite--
	}
	if g.finite == 0 && g.onDrained != nil {
		g.onDrained()
		g.onDrained = nil
	}
}

// Drain admits no request ever again. It calls end once the admitted requests have finished, or after DrainTimeout. It does
// not wait for streams, which would never finish. end must not block, and may be called more than once.
func (g *Gate) Drain(end func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.isDraining = true
	switch {
	case g.finite == 0:
		end()
	case g.onDrained == nil:
		timeout := time.AfterFunc(DrainTimeout, end)
		g.onDrained = func() {
			timeout.Stop()
			end()
		}
	}
}

// BackOff shows a backoff until clear is called.
func (g *Gate) BackOff(b Backoff) (clear func()) {
	g.setBackoff(b)
	return func() { g.setBackoff(Backoff{}) }
}

func (g *Gate) setBackoff(b Backoff) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.backoff = b
}

// Backoff returns the current backoff.
func (g *Gate) Backoff() Backoff {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.backoff
}
