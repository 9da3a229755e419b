// Package logqueue lets code write log lines that must not wait for where they go.
//
// A slog.Handler is the application's code: it may write to a pipe that nobody reads, and
// it may call what logs. So no line is handed to it by whoever logs, who may hold a lock
// or be the goroutine that everything waits for: lines are put in a queue of their own, and
// a goroutine that lives while there are any takes them from there, in order.
package logqueue

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// Depth is how many lines wait for a handler that is slow. Further ones are dropped, and
// counted: the next line that is taken says how many.
const Depth = 1024

// quiet is for how long a level that the handler does not want makes no lines at all.
const quiet = time.Second

// New returns a logger whose lines go to the handler of l, in a goroutine of their own.
// They keep their time, their source and their order. The handler's Enabled, WithAttrs and
// WithGroup are called there too, Enabled for each line. Where it does not want a level, its
// answer is believed for a second, in which lines of that level are not made: Enabled
// returns false, without a lock and without asking. So a handler that changes its mind gets
// lines of a further level a second later at most. Nothing need be closed. A logger that New
// has returned is returned as it is.
func New(l *slog.Logger) *slog.Logger {
	if _, ok := l.Handler().(*handler); ok {
		return l
	}
	q := &queue{sink: l.Handler(), born: time.Now()}
	return slog.New(&handler{queue: q, sink: q.sink})
}

// Flush waits until the lines of a logger that New has returned were taken by their handler,
// but not for longer than most.
func Flush(l *slog.Logger, most time.Duration) {
	h, ok := l.Handler().(*handler)
	if !ok {
		return
	}
	h.queue.mu.Lock()
	busy := h.queue.busy
	h.queue.mu.Unlock()
	if busy == nil {
		return
	}
	late := time.NewTimer(most)
	defer late.Stop()
	select {
	case <-busy:
	case <-late.C:
	}
}

// A queue has the lines of one handler.
type queue struct {
	sink slog.Handler // as it was given
	born time.Time

	mu      sync.Mutex // nothing is called with it held
	lines   []line
	dropped int           // since a line was taken last
	busy    chan struct{} // closed when all are written; nil while there are none
}

// A line is what was logged, or, without a handler, how many lines were not.
type line struct {
	to      *handler
	ctx     context.Context
	record  slog.Record
	dropped int // how many were before it
}

// put queues a line, or counts it as dropped.
func (q *queue) put(l line) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.lines) == Depth {
		q.dropped++
		return
	}
	l.dropped, q.dropped = q.dropped, 0
	q.lines = append(q.lines, l)
	if q.busy == nil {
		q.busy = make(chan struct{})
		go q.write()
	}
}

// next takes a line from the queue; without one the goroutine that writes has to end.
func (q *queue) next() (l line, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case len(q.lines) > 0:
		l = q.lines[0]
		q.lines[0] = line{} // it may be large
		q.lines = q.lines[1:]
	case q.dropped > 0: // and no line came after them that could say so
		l.dropped, q.dropped = q.dropped, 0
	default:
		close(q.busy)
		q.busy, q.lines = nil, nil
		return line{}, false
	}
	return l, true
}

// write hands the lines to the handler until there are no more.
func (q *queue) write() {
	for l, ok := q.next(); ok; l, ok = q.next() {
		if l.dropped > 0 {
			q.confess(&l)
		}
		if l.to == nil {
			continue
		}
		// What a handler returns is ignored, as package slog does.
		to := l.to.own()
		wanted := to.Enabled(l.ctx, l.record.Level)
		l.to.learn(l.record.Level, wanted)
		if wanted {
			_ = to.Handle(l.ctx, l.record)
		}
	}
}

// confess says how many lines were dropped before one.
func (q *queue) confess(before *line) {
	at := before.record.Time
	if before.to == nil {
		at = time.Now()
	}
	ctx := context.Background()
	if !q.sink.Enabled(ctx, slog.LevelWarn) {
		return
	}
	r := slog.NewRecord(at, slog.LevelWarn, "log lines were dropped: the handler of the logger did not take them in time", 0)
	r.AddAttrs(slog.Int("dropped", before.dropped))
	_ = q.sink.Handle(ctx, r)
}

// A handler is what loggers see. What was added to it by WithAttrs and WithGroup is handed
// on when the first line of it is written.
type handler struct {
	queue *queue
	from  *handler                        // nil for the first
	with  func(slog.Handler) slog.Handler // what it has more than from
	sink  slog.Handler                    // nil until own has made it; of the goroutine that writes
	// Until when lines of the four levels of package slog are not wanted, counted from the
	// birth of the queue; 0 for levels that are, or of which nothing is known.
	quiet [4]atomic.Int64
}

// of returns where it is noted until when a level is not wanted, or nil for levels that are
// none of package slog's.
func (h *handler) of(level slog.Level) *atomic.Int64 {
	i := int(level-slog.LevelDebug) / 4
	if level < slog.LevelDebug || level > slog.LevelError || level%4 != 0 {
		return nil
	}
	return &h.quiet[i]
}

// learn notes whether the application's handler wants a level.
func (h *handler) learn(level slog.Level, wanted bool) {
	until := h.of(level)
	switch {
	case until == nil:
	case wanted:
		until.Store(0)
	default:
		until.Store(int64(time.Since(h.queue.born) + quiet))
	}
}

// own returns the application's handler for the lines of h.
func (h *handler) own() slog.Handler {
	if h.sink == nil {
		h.sink = h.with(h.from.own())
	}
	return h.sink
}

// Enabled implements slog.Handler. It answers from what the application's handler said last,
// which is asked when a line is written. Of an unwanted level, one line in a second is made
// nevertheless, to learn whether that still is so, even while the handler is stuck.
func (h *handler) Enabled(_ context.Context, level slog.Level) bool {
	noted := h.of(level)
	if noted == nil {
		return true
	}
	until := noted.Load()
	if until == 0 {
		return true
	}
	now := time.Since(h.queue.born)
	return now >= time.Duration(until) && noted.CompareAndSwap(until, int64(now+quiet))
}

// Handle implements slog.Handler.
func (h *handler) Handle(ctx context.Context, r slog.Record) error {
	h.queue.put(line{to: h, ctx: ctx, record: r.Clone()})
	return nil
}

// WithAttrs implements slog.Handler.
func (h *handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	if len(attrs) == 0 {
		return h
	}
	return h.extended(func(to slog.Handler) slog.Handler { return to.WithAttrs(attrs) })
}

// WithGroup implements slog.Handler.
func (h *handler) WithGroup(name string) slog.Handler {
	if name == "" {
		return h
	}
	return h.extended(func(to slog.Handler) slog.Handler { return to.WithGroup(name) })
}

func (h *handler) extended(with func(slog.Handler) slog.Handler) *handler {
	return &handler{queue: h.queue, from: h, with: with}
}
