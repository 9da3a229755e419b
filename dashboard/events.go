package dashboard

import (
	"cmp"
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
	flushInterval     = 250 * time.Millisecond
	maxEventsPerFlush = 50               // further events are only counted; EventLost (a holder lost its lock) has four times this limit
	keepAliveInterval = 3 * time.Second  // idle time after which the stream shows that it is alive
	writeTimeout      = 10 * time.Second // bounds a write to a client that does not read
)

// quietEvent tells a page that the server still runs. A script cannot see a comment line. The event has a type of its own
// and an empty data field, so that a reader of the changes does not get it.
const quietEvent = "event: quiet\ndata\n\n"

// An eventFilter selects the events that the live page shows.
type eventFilter struct {
	Prefix string `json:"prefix"`
	Owner  string `json:"owner,omitempty"` // substring of the owner
	Kind   string `json:"kind,omitempty"`
}

func parseEventFilter(r *http.Request) (eventFilter, error) {
	q, err := parseQuery(r)
	prefix, prefixErr := stringParam(q, "prefix")
	owner, ownerErr := stringParam(q, "owner")
	kind, kindErr := stringParam(q, "kind")
	return eventFilter{prefix, owner, kind}, cmp.Or(err, prefixErr, ownerErr, kindErr)
}

// matchesOwnerAndKind reports whether e passes the filter, apart from Prefix, which Node.Watch applies. Events that are
// not about a lock always pass.
func (f eventFilter) matchesOwnerAndKind(e *quorumlock.Event) bool {
	return e.Name == "" || strings.Contains(e.Owner, f.Owner) && (f.Kind == "" || f.Kind == e.Kind.String())
}

// Kinds returns the event kinds that the page offers as filters.
func (f eventFilter) Kinds() (all []string) {
	// The kinds that concern one lock are consecutive. The last, EventSettled, reports that a hold has a new token.
	const firstLockKind, lastLockKind = quorumlock.EventGranted, quorumlock.EventSettled
	for k := firstLockKind; k <= lastLockKind; k++ {
		all = append(all, k.String())
	}
	return all
}

// An eventBuffer holds the events of one stream until the next flush.
type eventBuffer struct {
	mu      sync.Mutex
	changes []api.Change
	skipped int   // events dropped since the last flush
	err     error // why the watch ended
}

// add buffers e in its API form, unless it is part of the watch's initial snapshot. If the buffer is full, it counts
// the event as skipped. Lost locks have a higher limit, so that routine events do not crowd them out.
func (b *eventBuffer) add(e quorumlock.Event) {
	if e.Kind == quorumlock.EventSnapshot {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if n := len(b.changes); n >= 4*maxEventsPerFlush || n >= maxEventsPerFlush && e.Kind != quorumlock.EventLost {
		b.skipped++
		return
	}
	b.changes = append(b.changes, toAPIChange(e))
}

// drain empties the buffer. It returns the events, followed by a "skipped" event if any were dropped, and the error
// that ended the watch, if any.
func (b *eventBuffer) drain() (changes []api.Change, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	changes, err = b.changes, b.err
	if b.skipped > 0 {
		changes = append(changes, api.Change{Kind: "skipped", At: time.Now(), Count: b.skipped})
	}
	b.changes, b.skipped = nil, 0
	return changes, err
}

// watch adds the node's events that pass the filter to b, until ctx ends or the watch fails.
func (b *eventBuffer) watch(ctx context.Context, h *handler, filter eventFilter) {
	owners := make(ownerCache)
	for e, err := range h.node.Watch(ctx, filter.Prefix) {
		if err != nil {
			b.mu.Lock()
			b.err = err
			b.mu.Unlock()
			return
		}
		owners.fillOwner(&e)
		if filter.matchesOwnerAndKind(&e) && !isHidden(e.Name, filter.Prefix) {
			b.add(e)
		}
	}
}

// serveEvents streams lock changes as server-sent events until the client disconnects or the node closes.
func (h *handler) serveEvents(resp *responder) error {
	filter, err := parseEventFilter(resp.r)
	if err != nil {
		return err
	}
	client := h.clientKey(resp.r)
	maxPerClient := max(h.opts.MaxWatchers/4, 1)
	if err := h.streamLimiter.acquire("open event streams", client, h.opts.MaxWatchers, maxPerClient); err != nil {
		return err
	}
	defer h.streamLimiter.release(client)
	resp.w.Header().Set("Content-Type", "text/event-stream")
	resp.w.Header().Set("X-Accel-Buffering", "no") // disables buffering in nginx
	if resp.r.Method == http.MethodHead {
		return nil
	}
	ctx, cancel := context.WithCancel(resp.r.Context())
	var buf eventBuffer
	var wg sync.WaitGroup
	wg.Go(func() { buf.watch(ctx, h, filter) })
	defer wg.Wait()
	defer cancel()
	defer context.AfterFunc(h.shutdownContext(resp.r), cancel)()
	h.writeEvents(ctx, resp.w, &buf)
	return nil
}

// shutdownContext returns a context that is canceled when the request's server starts to shut down. Shutdown waits for
// all responses, so event streams must end then.
func (h *handler) shutdownContext(r *http.Request) context.Context {
	server, ok := r.Context().Value(http.ServerContextKey).(*http.Server)
	if !ok {
		return r.Context()
	}
	ctx, cancel := context.WithCancel(context.Background())
	if known, ok := h.servers.LoadOrStore(server, ctx); ok {
		cancel()
		return known.(context.Context)
	}
	server.RegisterOnShutdown(cancel)
	return ctx
}

// writeEvents flushes buf to the client periodically, until ctx ends, the watch ends or a write fails.
func (h *handler) writeEvents(ctx context.Context, w http.ResponseWriter, buf *eventBuffer) {
	control := http.NewResponseController(w)
	send := func(s string) bool {
		// Not every ResponseWriter supports deadlines or flushing, so those errors are ignored.
		_ = control.SetWriteDeadline(time.Now().Add(writeTimeout))
		_, err := w.Write([]byte(s))
		_ = control.Flush()
		return err == nil
	}
	tick := time.NewTicker(h.flushInterval)
	defer tick.Stop()
	last := time.Now()
	for ok := send("retry: 3000\n\n"); ok; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		changes, err := buf.drain()
		if err != nil && ctx.Err() != nil {
			return
		}
		if err != nil {
			changes = append(changes, api.Change{Kind: "ended", At: time.Now(), Cause: err.Error()})
		}
		if len(changes) > 0 {
			ok = send(encodeEvents(changes))
			last = time.Now()
		} else if time.Since(last) > keepAliveInterval {
			ok = send(quietEvent)
			last = time.Now()
		}
		if err != nil {
			return
		}
	}
}

// encodeEvents formats changes as server-sent events. The JSON contains no raw newlines, which would end an event.
func encodeEvents(changes []api.Change) string {
	var b strings.Builder
	for _, c := range changes {
		body, err := json.Marshal(c)
		if err != nil {
			panic(err) // unreachable: only strings, numbers and times
		}
		fmt.Fprintf(&b, "data: %s\n\n", body)
	}
	return b.String()
}
