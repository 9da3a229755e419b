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
	"time"

	"github.com/lni/dragonboat/v4/logger"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/logqueue"
)

// Importing the engine takes the standard logger of the whole process over.
// This gives it back, as it is when a program starts. What a program sets later
// stands; what it set before the engine was initialised cannot be known.
func init() {
	if fmt.Sprintf("%T", log.Writer()) == "capnslog.packageWriter" {
		log.SetOutput(os.Stderr)
		log.SetFlags(log.LstdFlags)
		log.SetPrefix("")
	}
}

// fatalTimeout is what OnFatal gets before the process is stopped.
const fatalTimeout = 2 * time.Second

// process is what all replicas of this process share because the engine does.
var process = &processState{}

type processState struct {
	once sync.Once

	mu        sync.Mutex
	reporters []*reporter // of the open replicas, the newest last
}

// reporter is how a replica speaks to its program.
type reporter struct {
	logger  *slog.Logger
	onFatal func(error)
}

// installLoggers sets the engine's loggers, once: a second time it would panic, as it
// does when the program has set its own, which is then left alone.
func (s *processState) installLoggers() {
	s.once.Do(func() {
		defer func() { _ = recover() }()
		logger.SetLoggerFactory(func(area string) logger.ILogger { return &engineLogger{area: area} })
	})
}

func (s *processState) add(v *reporter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reporters = append(s.reporters, v)
}

func (s *processState) remove(v *reporter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reporters = slices.DeleteFunc(slices.Clone(s.reporters), func(other *reporter) bool { return other == v })
}

// logger returns where the engine's lines go: it does not say whose they are.
func (s *processState) logger() *slog.Logger {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.reporters); n > 0 {
		return s.reporters[n-1].logger
	}
	return nil
}

// fatal gives every open replica its last word, at the same time.
func (s *processState) fatal(err error) {
	s.mu.Lock()
	all := s.reporters
	s.mu.Unlock()
	reportFatal(err, all...)
}

// reportFatal calls OnFatal of each, and has each log line written, and waits for
// fatalTimeout at most. Neither waits for the other, nor for another one's.
func reportFatal(err error, reporters ...*reporter) {
	var wg sync.WaitGroup
	for _, v := range reporters {
		wg.Go(func() {
			v.logger.Error("the replica has failed, the process stops", "err", err)
			logqueue.Flush(v.logger, fatalTimeout)
		})
		if v.onFatal != nil {
			wg.Go(func() {
				defer func() { _ = recover() }() // the process stops with the first panic, not with this one
				v.onFatal(err)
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

// engineLogger takes the lines of one area of the engine.
type engineLogger struct {
	area string

	mu     sync.Mutex
	limits map[string]*logLimit // warnings and errors by format
}

// logLimit is how often a repeated warning was held back.
type logLimit struct {
	next       time.Time
	intervals  backoff.Exponential
	suppressed int
}

// The same warning is logged at growing intervals, until it was not made for the longest of them: a replica without a
// leader makes one for each call.
const (
	minRepeatInterval = time.Second
	maxRepeatInterval = time.Minute
)

// What the engine has to say is for those who look for a fault in it: all of it has the level Debug. Of what an operator has
// to know, the library has lines of its own, and what the engine cannot survive comes through Panicf.

func (l *engineLogger) SetLevel(logger.LogLevel) {} // the slog.Handler decides

func (l *engineLogger) Debugf(format string, args ...any)   { l.log(0, format, args) }
func (l *engineLogger) Infof(format string, args ...any)    { l.log(0, format, args) }
func (l *engineLogger) Warningf(format string, args ...any) { l.logRateLimited(format, args) }
func (l *engineLogger) Errorf(format string, args ...any)   { l.logRateLimited(format, args) }

// Panicf must not return: the engine relies on it to stop at a broken
// invariant. The value is an error, since NewNodeHost swallows strings.
func (l *engineLogger) Panicf(format string, args ...any) {
	format = strings.ReplaceAll(format, "%+v", "%v") // the panic has a stack of its own
	err := fmt.Errorf("quorumlock: engine (%s): "+format, append([]any{l.area}, args...)...)
	if insideCatchPanic() {
		panic(err)
	}
	process.fatal(err)
	panic(fatalPanic{err})
}

func (l *engineLogger) logRateLimited(format string, args []any) {
	l.mu.Lock()
	if l.limits == nil {
		l.limits = make(map[string]*logLimit)
	}
	limit := l.limits[format] // formats are constants of the engine: a bounded number
	if limit == nil {
		limit = &logLimit{intervals: backoff.Exponential{Min: minRepeatInterval, Max: maxRepeatInterval}}
		l.limits[format] = limit
	}
	now := time.Now()
	if now.Before(limit.next) {
		limit.suppressed++
		l.mu.Unlock()
		return
	}
	if now.After(limit.next.Add(maxRepeatInterval)) {
		limit.intervals.Reset()
	}
	suppressed := limit.suppressed
	limit.next, limit.suppressed = now.Add(limit.intervals.Next()), 0
	l.mu.Unlock()
	l.log(suppressed, format, args)
}

func (l *engineLogger) log(suppressed int, format string, args []any) {
	out := process.logger()
	if out == nil || !out.Enabled(context.Background(), slog.LevelDebug) {
		return
	}
	attrs := []any{"engine", l.area}
	if suppressed > 0 {
		attrs = append(attrs, "repeated", suppressed)
	}
	out.Log(context.Background(), slog.LevelDebug, fmt.Sprintf(format, args...), attrs...)
}
