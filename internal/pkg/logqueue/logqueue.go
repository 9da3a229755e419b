// Package logqueue provides an asynchronous slog.Logger, so that logging never blocks the caller.
//
// A slog.Handler is application code: it may block on a full pipe, or call back into the code that logs. The goroutine
// that emits a record may hold a lock or be on the critical path, so it never calls the handler. It queues the record
// instead, and a background goroutine, which runs only while the queue is not empty, passes the records to the handler
// in order.
package logqueue

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// Depth is the capacity of the queue. Further records are dropped. A warning with their number is written in their
// place, after the records that were queued before them.
const Depth = 1024

// disabledLevelTTL is how long the logger caches that the application's handler has a level disabled.
const disabledLevelTTL = time.Second

// Library returns the attribute that tells this library's records from those of the application.
func Library() slog.Attr { return slog.String("logged_by", "quorumlock") }

// New returns a logger that passes its records to the handler of l in a background goroutine. Records keep their time,
// source and order, and gain the attribute Library. The logger needs no closing. If l already has a queue, New returns l.
//
// The handler's Enabled, WithAttrs and WithGroup methods also run in the background goroutine, Enabled once per record.
// If the handler has a level disabled, the logger caches that for a second, during which its own Enabled returns false
// without locking or calling the handler. A newly enabled level therefore takes effect within a second.
func New(l *slog.Logger) *slog.Logger {
	if queueOf(l.Handler()) != nil {
		return l
	}
	q := &queue{sink: l.Handler(), start: time.Now()}
	return slog.New(&handler{queue: q, sink: q.sink})
}

// A Wrapper is a handler that never blocks, in front of the handler of a logger from New. Its logger has the same queue.
type Wrapper interface{ QueuedHandler() slog.Handler }

// queueOf returns the queue of h, or nil.
func queueOf(h slog.Handler) *queue {
	switch h := h.(type) {
	case *handler:
		return h.queue
	case Wrapper:
		return queueOf(h.QueuedHandler())
	}
	return nil
}

// Flush waits until all queued records of l have been handled, or until the timeout. Several parts of a node flush one
// queue in turn, so the timeout includes what earlier calls have waited for a blocked record.
func Flush(l *slog.Logger, timeout time.Duration) {
	q := queueOf(l.Handler())
	if q == nil {
		return
	}
	q.mu.Lock()
	drained, left := q.drained, timeout-q.waited
	q.mu.Unlock()
	if drained == nil || left <= 0 {
		return
	}
	select {
	case <-drained:
	case <-time.After(left):
		q.mu.Lock()
		defer q.mu.Unlock()
		if q.drained == drained {
			q.waited = timeout
		}
	}
}

// A queue buffers the records for one application handler.
type queue struct {
	sink  slog.Handler // the handler passed to New
	start time.Time    // origin of the times in handler.disabledUntil

	mu      sync.Mutex // guards the fields below; never held while calling a handler
	entries []entry
	dropped int           // records dropped since the last enqueued entry
	drained chan struct{} // closed when the queue has been drained; nil while no writer runs
	waited  time.Duration // the timeout of the last Flush that gave up on the record that is being handled
}

// An entry is a queued log record. An entry with a nil handler carries only a count of dropped records.
type entry struct {
	handler *handler
	ctx     context.Context
	record  slog.Record
	dropped int // number of records dropped just before this entry
}

// enqueue appends e and starts the writer if necessary. If the queue is full, it counts e as dropped.
func (q *queue) enqueue(e entry) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.entries) == Depth {
		q.dropped++
		return
	}
	e.dropped, q.dropped = q.dropped, 0
	q.entries = append(q.entries, e)
	if q.drained == nil {
		q.drained = make(chan struct{})
		go q.writeLoop()
	}
}

// dequeue removes the oldest entry. If there is none, it marks the queue as drained and returns false, and the writer
// must exit.
func (q *queue) dequeue() (e entry, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waited = 0
	switch {
	case len(q.entries) > 0:
		e = q.entries[0]
		q.entries[0] = entry{} // let the record be garbage collected
		q.entries = q.entries[1:]
	case q.dropped > 0: // no later entry carries the count
		e.dropped, q.dropped = q.dropped, 0
	default:
		close(q.drained)
		q.drained, q.entries = nil, nil
		return entry{}, false
	}
	return e, true
}

// writeLoop passes entries to the application's handler until the queue is empty.
func (q *queue) writeLoop() {
	for e, ok := q.dequeue(); ok; e, ok = q.dequeue() {
		if e.dropped > 0 {
			q.reportDropped(&e)
		}
		if e.handler == nil {
			continue
		}
		// The handler's error is ignored, as in package slog.
		sink := e.handler.resolveSink()
		enabled := sink.Enabled(e.ctx, e.record.Level)
		e.handler.cacheEnabled(e.record.Level, enabled)
		if enabled {
			if !e.handler.hasLibrary {
				e.record.AddAttrs(Library()) // last, where it distracts least
			}
			_ = sink.Handle(e.ctx, e.record)
		}
	}
}

// reportDropped logs a warning with the number of records that were dropped before an entry.
func (q *queue) reportDropped(before *entry) {
	at := before.record.Time
	if before.handler == nil {
		at = time.Now()
	}
	ctx := context.Background()
	if !q.sink.Enabled(ctx, slog.LevelWarn) {
		return
	}
	r := slog.NewRecord(at, slog.LevelWarn, "log lines were dropped: the handler of the logger did not take them in time", 0)
	r.AddAttrs(slog.Int("dropped", before.dropped), Library())
	_ = q.sink.Handle(ctx, r)
}

// A handler is the slog.Handler of a logger from New. WithAttrs and WithGroup are applied to the application's handler
// lazily, when the first record of the derived handler is written.
type handler struct {
	queue  *queue
	parent *handler                        // nil for the root handler
	wrap   func(slog.Handler) slog.Handler // applies this handler's attributes or group to the parent's sink
	sink   slog.Handler                    // set by resolveSink; used only by the writer goroutine
	// disabledUntil holds, for each of slog's four standard levels, the time since queue.start until which the level is
	// cached as disabled. It is 0 if the level is enabled, or if the application's handler has not been asked yet.
	disabledUntil [4]atomic.Int64
	hasLibrary    bool // the sink has the attribute Library
}

// disabledUntilFor returns the element of disabledUntil for level, or nil if level is not one of slog's standard levels.
func (h *handler) disabledUntilFor(level slog.Level) *atomic.Int64 {
	i := int(level-slog.LevelDebug) / 4
	if level < slog.LevelDebug || level > slog.LevelError || level%4 != 0 {
		return nil
	}
	return &h.disabledUntil[i]
}

// cacheEnabled records whether the application's handler has level enabled.
func (h *handler) cacheEnabled(level slog.Level, enabled bool) {
	until := h.disabledUntilFor(level)
	switch {
	case until == nil:
	case enabled:
		until.Store(0)
	default:
		until.Store(int64(time.Since(h.queue.start) + disabledLevelTTL))
	}
}

// resolveSink returns the application's handler with the attributes and groups of h applied.
func (h *handler) resolveSink() slog.Handler {
	if h.sink == nil {
		h.sink = h.wrap(h.parent.resolveSink())
	}
	return h.sink
}

// Enabled implements slog.Handler from the cached result of the application's handler, which is refreshed whenever a
// record is written. For a disabled level it returns true once a second, even while that handler is blocked, so that
// one record gets through and refreshes the cache.
func (h *handler) Enabled(_ context.Context, level slog.Level) bool {
	cached := h.disabledUntilFor(level)
	if cached == nil {
		return true
	}
	until := cached.Load()
	if until == 0 {
		return true
	}
	now := time.Since(h.queue.start)
	return now >= time.Duration(until) && cached.CompareAndSwap(until, int64(now+disabledLevelTTL))
}

// Handle implements slog.Handler.
func (h *handler) Handle(ctx context.Context, r slog.Record) error {
	h.queue.enqueue(entry{handler: h, ctx: ctx, record: r.Clone()})
	return nil
}

// WithAttrs implements slog.Handler.
func (h *handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	if len(attrs) == 0 {
		return h
	}
	return h.derive(func(sink slog.Handler) slog.Handler { return sink.WithAttrs(attrs) })
}

// WithGroup implements slog.Handler.
func (h *handler) WithGroup(name string) slog.Handler {
	if name == "" {
		return h
	}
	if !h.hasLibrary { // an attribute of the record would end up inside the group
		h = h.derive(func(sink slog.Handler) slog.Handler { return sink.WithAttrs([]slog.Attr{Library()}) })
		h.hasLibrary = true
	}
	return h.derive(func(sink slog.Handler) slog.Handler { return sink.WithGroup(name) })
}

func (h *handler) derive(wrap func(slog.Handler) slog.Handler) *handler {
	return &handler{queue: h.queue, parent: h, wrap: wrap, hasLibrary: h.hasLibrary}
}
