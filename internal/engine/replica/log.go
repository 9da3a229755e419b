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

// lastWordTime is what OnFatal gets before the process is stopped.
const lastWordTime = 2 * time.Second

// process is what all replicas of this process share because the engine does.
var process = &shared{}

type shared struct {
	once sync.Once

	mu        sync.Mutex
	reporters []*reporter // of the open replicas, the newest last
}

// reporter is how a replica speaks to its program.
type reporter struct {
	logger  *slog.Logger
	onFatal func(error)
}

// prepare sets the engine's loggers, once: a second time it would panic, as it
// does when the program has set its own, which is then left alone.
func (s *shared) prepare() {
	s.once.Do(func() {
		defer func() { _ = recover() }()
		logger.SetLoggerFactory(func(area string) logger.ILogger { return &engineLog{area: area} })
	})
}

func (s *shared) add(v *reporter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reporters = append(s.reporters, v)
}

func (s *shared) remove(v *reporter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reporters = slices.DeleteFunc(slices.Clone(s.reporters), func(other *reporter) bool { return other == v })
}

// logger returns where the engine's lines go: it does not say whose they are.
func (s *shared) logger() *slog.Logger {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.reporters); n > 0 {
		return s.reporters[n-1].logger
	}
	return nil
}

// fatal gives every open replica its last word, at the same time.
func (s *shared) fatal(err error) {
	s.mu.Lock()
	all := s.reporters
	s.mu.Unlock()
	lastWords(err, all...)
}

// lastWords calls OnFatal of each, and has each log line written, and waits for
// lastWordTime at most. Neither waits for the other, nor for another one's.
func lastWords(err error, reporters ...*reporter) {
	var said sync.WaitGroup
	for _, v := range reporters {
		said.Go(func() {
			v.logger.Error("the replica has failed, the process stops", "err", err)
			logqueue.Flush(v.logger, lastWordTime)
		})
		if v.onFatal != nil {
			said.Go(func() {
				defer func() { _ = recover() }() // the process stops with the first panic, not with this one
				v.onFatal(err)
			})
		}
	}
	done := make(chan struct{})
	go func() {
		said.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(lastWordTime):
	}
}

// engineLog takes the lines of one area of the engine.
type engineLog struct {
	area string

	mu    sync.Mutex
	lines map[string]*line // warnings and errors by format
}

// line is how often a repeated warning was held back.
type line struct {
	next   time.Time
	pauses backoff.Exponential
	held   int
}

// The same warning is logged at growing intervals, until it was not made for the longest of them: a replica without a
// leader makes one for each call.
const (
	minRepeatPause = time.Second
	maxRepeatPause = time.Minute
)

// What the engine has to say is for those who look for a fault in it: all of it has the level Debug. Of what an operator has
// to know, the library has lines of its own, and what the engine cannot survive comes through Panicf.

func (l *engineLog) SetLevel(logger.LogLevel) {} // the slog.Handler decides

func (l *engineLog) Debugf(format string, args ...any)   { l.log(0, format, args) }
func (l *engineLog) Infof(format string, args ...any)    { l.log(0, format, args) }
func (l *engineLog) Warningf(format string, args ...any) { l.repeated(format, args) }
func (l *engineLog) Errorf(format string, args ...any)   { l.repeated(format, args) }

// Panicf must not return: the engine relies on it to stop at a broken
// invariant. The value is an error, since NewNodeHost swallows strings.
func (l *engineLog) Panicf(format string, args ...any) {
	format = strings.ReplaceAll(format, "%+v", "%v") // the panic has a stack of its own
	err := fmt.Errorf("quorumlock: engine (%s): "+format, append([]any{l.area}, args...)...)
	if guardedCaller() {
		panic(err)
	}
	process.fatal(err)
	panic(lastWord{err})
}

func (l *engineLog) repeated(format string, args []any) {
	l.mu.Lock()
	if l.lines == nil {
		l.lines = make(map[string]*line)
	}
	known := l.lines[format] // formats are constants of the engine: a bounded number
	if known == nil {
		known = &line{pauses: backoff.Exponential{Min: minRepeatPause, Max: maxRepeatPause}}
		l.lines[format] = known
	}
	now := time.Now()
	if now.Before(known.next) {
		known.held++
		l.mu.Unlock()
		return
	}
	if now.After(known.next.Add(maxRepeatPause)) {
		known.pauses.Reset()
	}
	held := known.held
	known.next, known.held = now.Add(known.pauses.Next()), 0
	l.mu.Unlock()
	l.log(held, format, args)
}

func (l *engineLog) log(held int, format string, args []any) {
	out := process.logger()
	if out == nil || !out.Enabled(context.Background(), slog.LevelDebug) {
		return
	}
	attrs := []any{"engine", l.area}
	if held > 0 {
		attrs = append(attrs, "repeated", held)
	}
	out.Log(context.Background(), slog.LevelDebug, fmt.Sprintf(format, args...), attrs...)
}
