package dashboard

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
)

const (
	flushInterval = 250 * time.Millisecond
	perFlush      = 50               // changes that a browser is sent at once, and thrice as many more losses: of more, it is told how many
	quiet         = 15 * time.Second // after which a line keeps the connection from being taken for dead
	writeTimeout  = 10 * time.Second // for a browser that does not read
)

// A filter says which changes a page of live changes shows.
type filter struct {
	Prefix string `json:"prefix"`
	Owner  string `json:"owner,omitempty"` // those shown have it in the owner
	Kind   string `json:"kind,omitempty"`
}

func filterOf(r *http.Request) (f filter, err error) {
	q, err := query(r)
	for _, field := range []struct {
		key string
		to  *string
	}{{"prefix", &f.Prefix}, {"owner", &f.Owner}, {"kind", &f.Kind}} {
		if err == nil {
			*field.to, err = text(q, field.key)
		}
	}
	return f, err
}

// shows reports whether an event is among them. What is not about a lock always is.
func (f filter) shows(e *quorumlock.Event) bool {
	return e.Name == "" || strings.Contains(e.Owner, f.Owner) && (f.Kind == "" || f.Kind == e.Kind.String())
}

// Kinds are those that a page can be limited to.
func (f filter) Kinds() (all []string) {
	for k := quorumlock.EventGranted; k <= quorumlock.EventSettled; k++ {
		all = append(all, k.String())
	}
	return all
}

// A feed is the changes that wait to be written.
type feed struct {
	mu      sync.Mutex
	changes []api.Change
	skipped int
	err     error // why the watch ended
}

// add copies what is needed of an event: it is shared by all who watch.
func (f *feed) add(e quorumlock.Event) {
	if e.Kind == quorumlock.EventSnapshot {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if n := len(f.changes); n >= 4*perFlush || n >= perFlush && e.Kind != quorumlock.EventLost {
		f.skipped++
		return
	}
	f.changes = append(f.changes, viewChange(e))
}

func (f *feed) take() (changes []api.Change, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	changes, err = f.changes, f.err
	if f.skipped > 0 {
		changes = append(changes, api.Change{Kind: "skipped", At: time.Now(), Count: f.skipped})
	}
	f.changes, f.skipped = nil, 0
	return changes, err
}

func (f *feed) follow(ctx context.Context, h *handler, which filter) {
	known := make(owners)
	for e, err := range h.node.Watch(ctx, which.Prefix) {
		if err != nil {
			f.mu.Lock()
			f.err = err
			f.mu.Unlock()
			return
		}
		known.complete(&e)
		if which.shows(&e) {
			f.add(e)
		}
	}
}

// events streams the changes as server-sent events until the browser goes or the node
// closes.
func (h *handler) events(p *reply) {
	which, err := filterOf(p.r)
	if err != nil {
		p.fail(err)
		return
	}
	client := h.client(p.r)
	if err := h.watchers.take("open event streams", client, h.opts.MaxWatchers, max(h.opts.MaxWatchers/4, 1)); err != nil {
		p.fail(err)
		return
	}
	defer h.watchers.free(client)
	p.w.Header().Set("Content-Type", "text/event-stream")
	p.w.Header().Set("X-Accel-Buffering", "no") // nginx would keep the changes back
	if p.r.Method == http.MethodHead {
		return
	}
	ctx, cancel := context.WithCancel(p.r.Context())
	var f feed
	var wg sync.WaitGroup
	wg.Go(func() { f.follow(ctx, h, which) })
	defer wg.Wait()
	defer cancel()
	defer context.AfterFunc(h.serving(p.r), cancel)()
	h.stream(ctx, p.w, &f)
}

// serving returns a context that ends when the server of a request begins its Shutdown, which waits for every answer to end.
func (h *handler) serving(r *http.Request) context.Context {
	server, ok := r.Context().Value(http.ServerContextKey).(*http.Server)
	if !ok {
		return r.Context()
	}
	ctx, end := context.WithCancel(context.Background())
	if known, ok := h.servers.LoadOrStore(server, ctx); ok {
		end()
		return known.(context.Context)
	}
	server.RegisterOnShutdown(end)
	return ctx
}

func (h *handler) stream(ctx context.Context, w http.ResponseWriter, f *feed) {
	control := http.NewResponseController(w)
	send := func(s string) bool {
		// Not every ResponseWriter has a deadline or a buffer; that it does not is no fault.
		_ = control.SetWriteDeadline(time.Now().Add(writeTimeout))
		_, err := w.Write([]byte(s))
		_ = control.Flush()
		return err == nil
	}
	tick := time.NewTicker(h.interval)
	defer tick.Stop()
	last := time.Now()
	for ok := send("retry: 3000\n\n"); ok; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		changes, err := f.take()
		if err != nil && ctx.Err() != nil {
			return
		}
		if err != nil {
			changes = append(changes, api.Change{Kind: "ended", At: time.Now(), Cause: err.Error()})
		}
		if len(changes) > 0 {
			ok = send(encode(changes))
			last = time.Now()
		} else if time.Since(last) > quiet {
			ok = send(": quiet\n\n")
			last = time.Now()
		}
		if err != nil {
			return
		}
	}
}

// encode writes changes as events. JSON has no raw line ends, which would end one.
func encode(changes []api.Change) string {
	var b strings.Builder
	for _, c := range changes {
		body, err := json.Marshal(c)
		if err != nil {
			panic(err) // strings, numbers and times: there is nothing that could fail
		}
		fmt.Fprintf(&b, "data: %s\n\n", body)
	}
	return b.String()
}
