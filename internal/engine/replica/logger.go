package replica

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/logger"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/logqueue"
)

// Importing dragonboat redirects the process's standard logger. This init function restores the defaults. Settings that
// the program makes later are unaffected; settings made before dragonboat's initialization cannot be recovered.
func init() {
	if fmt.Sprintf("%T", log.Writer()) == "capnslog.packageWriter" {
		log.SetOutput(os.Stderr)
		log.SetFlags(log.LstdFlags)
		log.SetPrefix("")
	}
}

// fatalTimeout bounds the wait for OnFatal before the process is stopped.
const fatalTimeout = 2 * time.Second

// processReporters routes dragonboat's log output and fatal errors to the open replicas. It is global because
// dragonboat's loggers are.
var processReporters = &reporterRegistry{}

type reporterRegistry struct {
	once  sync.Once
	mutes atomic.Int64 // see MuteEngineLog

	mu        sync.Mutex
	reporters []*reporter // one per open replica, newest last
}

// A reporter holds a replica's logger and OnFatal callback.
type reporter struct {
	logger  *slog.Logger
	onFatal func(error)
}

// installLoggers sets dragonboat's logger factory once. Dragonboat panics if a factory is already set, so if the
// program has installed its own, the panic is ignored and that factory stays.
func (r *reporterRegistry) installLoggers() {
	r.once.Do(func() {
		defer func() { _ = recover() }()
		logger.SetLoggerFactory(func(pkg string) logger.ILogger { return &dragonboatLogger{pkg: pkg} })
	})
}

func (r *reporterRegistry) add(rep *reporter) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reporters = append(r.reporters, rep)
}

func (r *reporterRegistry) remove(rep *reporter) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reporters = slices.DeleteFunc(slices.Clone(r.reporters), func(other *reporter) bool { return other == rep })
}

// logger returns the newest replica's logger, or nil. Dragonboat does not say which replica a log line belongs to.
func (r *reporterRegistry) logger() *slog.Logger {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := len(r.reporters); n > 0 && r.mutes.Load() == 0 {
		return r.reporters[n-1].logger
	}
	return nil
}

// MuteEngineLog drops dragonboat's debug output in the whole process, until unmute is called. Parallel synctest bubbles need
// that, since a line from one would reach a logger in another, which is a fatal error of the runtime.
func MuteEngineLog() (unmute func()) {
	processReporters.mutes.Add(1)
	return func() { processReporters.mutes.Add(-1) }
}

// fatal reports a fatal error to all open replicas concurrently.
func (r *reporterRegistry) fatal(err error) {
	r.mu.Lock()
	all := r.reporters
	r.mu.Unlock()
	reportFatal(err, all...)
}

// reportFatal logs err and calls OnFatal for each reporter, and waits for at most fatalTimeout. All these calls run
// concurrently, so that none can block another.
func reportFatal(err error, reporters ...*reporter) {
	var wg sync.WaitGroup
	for _, rep := range reporters {
		wg.Go(func() {
			rep.logger.Error("the replica has failed, the process stops", "err", err)
			logqueue.Flush(rep.logger, fatalTimeout)
		})
		if rep.onFatal != nil {
			wg.Go(func() {
				defer func() { _ = recover() }() // the process must stop with the original panic
				rep.onFatal(err)
			})
		}
	}
	done := make(chan struct{})
	go func() {
		wg.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(fatalTimeout):
	}
}

// dragonboatLogger adapts the log output of one dragonboat package to slog.
type dragonboatLogger struct {
	pkg string

	mu     sync.Mutex
	limits map[string]*logLimit // rate limits for warnings and errors, by format string
}

// A logLimit rate-limits one log message.
type logLimit struct {
	nextAllowed time.Time // earliest time at which the message may be logged again
	intervals   backoff.Exponential
	suppressed  int // occurrences since the message was last logged
}

// A repeated warning is logged at growing intervals, because a replica without a leader produces one for each call. The
// interval is reset after the warning has been absent for maxRepeatInterval.
const (
	minRepeatInterval = time.Second
	maxRepeatInterval = time.Minute
)

// All of dragonboat's output is logged at level Debug, since it only helps to debug dragonboat. Quorumlock writes its
// own log messages for operators, and fatal errors arrive through Panicf.

func (l *dragonboatLogger) SetLevel(logger.LogLevel) {} // the slog.Handler decides

func (l *dragonboatLogger) Debugf(format string, args ...any)   { l.log(0 /* suppressed */, format, args) }
func (l *dragonboatLogger) Infof(format string, args ...any)    { l.log(0 /* suppressed */, format, args) }
func (l *dragonboatLogger) Warningf(format string, args ...any) { l.logRateLimited(format, args) }
func (l *dragonboatLogger) Errorf(format string, args ...any)   { l.logRateLimited(format, args) }

// Panicf must not return, because dragonboat relies on it to stop at a broken invariant. It panics with an error,
// because NewNodeHost swallows panics with strings.
func (l *dragonboatLogger) Panicf(format string, args ...any) {
	format = strings.ReplaceAll(format, "%+v", "%v") // the panic prints its own stack trace
	err := fmt.Errorf("quorumlock: engine (%s): "+format, append([]any{l.pkg}, args...)...)
	if insideCatchPanic() { // a caller will turn the panic into an error, so it is not fatal
		panic(err)
	}
	processReporters.fatal(err)
	panic(fatalPanic{err})
}

func (l *dragonboatLogger) logRateLimited(format string, args []any) {
	l.mu.Lock()
	if l.limits == nil {
		l.limits = make(map[string]*logLimit)
	}
	limit := l.limits[format] // formats are constants, so the map is bounded
	if limit == nil {
		limit = &logLimit{intervals: backoff.Exponential{Min: minRepeatInterval, Max: maxRepeatInterval}}
		l.limits[format] = limit
	}
	now := time.Now()
	if now.Before(limit.nextAllowed) {
		limit.suppressed++
		l.mu.Unlock()
		return
	}
	if now.After(limit.nextAllowed.Add(maxRepeatInterval)) {
		limit.intervals.Reset()
	}
	suppressed := limit.suppressed
	limit.nextAllowed, limit.suppressed = now.Add(limit.intervals.Next()), 0
	l.mu.Unlock()
	l.log(suppressed, format, args)
}

func (l *dragonboatLogger) log(suppressed int, format string, args []any) {
	out := processReporters.logger()
	if out == nil || !out.Enabled(context.Background(), slog.LevelDebug) {
		return
	}
	attrs := []any{"engine", l.pkg}
	if suppressed > 0 {
		attrs = append(attrs, "repeated", suppressed)
	}
	out.Log(context.Background(), slog.LevelDebug, fmt.Sprintf(format, args...), attrs...)
}
