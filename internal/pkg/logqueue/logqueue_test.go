package logqueue

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/slogtest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// A sink notes the lines that it is handed, and can be blocked.
type sink struct {
	gate  gate
	asked atomic.Int32
	slog.Handler
}

// A gate is a mutex whose waiters a bubble of testing/synctest takes for idle.
type gate chan struct{}

func (g gate) Lock()   { g <- struct{}{} }
func (g gate) Unlock() { <-g }

func newSink(level slog.Leveler) (*sink, *bytes.Buffer) {
	var out bytes.Buffer
	return &sink{gate: make(gate, 1), Handler: slog.NewTextHandler(&out, &slog.HandlerOptions{Level: level})}, &out
}

func (s *sink) Enabled(ctx context.Context, level slog.Level) bool {
	s.asked.Add(1)
	s.gate.Lock()
	defer s.gate.Unlock()
	return s.Handler.Enabled(ctx, level)
}

func (s *sink) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &sink{gate: s.gate, Handler: s.Handler.WithAttrs(attrs)}
}

func (s *sink) WithGroup(name string) slog.Handler {
	return &sink{gate: s.gate, Handler: s.Handler.WithGroup(name)}
}

// What package slog asks of a handler holds through the queue too.
func TestIsAHandler(t *testing.T) {
	var out bytes.Buffer
	var l *slog.Logger
	slogtest.Run(t, func(*testing.T) slog.Handler {
		out.Reset()
		l = New(slog.New(slog.NewJSONHandler(&out, nil)))
		return l.Handler()
	}, func(t *testing.T) map[string]any {
		Flush(l, time.Minute)
		return decoded(t, out.Bytes())
	})
}

// Lines come in order, with what was added to their loggers, and with the time at which
// they were logged, however late that is written.
func TestOrderAndTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, out := newSink(slog.LevelInfo)
		l := New(slog.New(s))
		require.Same(t, l, New(l))
		s.gate.Lock()
		first := time.Now()
		l.With("a", 1).WithGroup("g").Info("first", "b", 2)
		time.Sleep(time.Hour) // in the bubble
		l.Debug("not wanted")
		l.With("a", 3).Warn("second", "err", errors.New("x"))
		require.Empty(t, out.String())
		s.gate.Unlock()
		Flush(l, time.Second)
		require.Equal(t, fmt.Sprintf("time=%s level=INFO msg=first a=1 logged_by=quorumlock g.b=2\ntime=%s level=WARN msg=second a=3 err=x logged_by=quorumlock\n",
			stamp(first), stamp(first.Add(time.Hour))), out.String())
	})
}

// The handler is asked in the goroutine that writes. A level that it does not want makes one
// line a second, by which it is noticed that the handler has changed its mind.
func TestLevelThatChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := context.Background()
		var level slog.LevelVar
		s, out := newSink(&level)
		l := New(slog.New(s))
		s.gate.Lock()
		l.Debug("one") // does not wait for Enabled
		s.gate.Unlock()
		Flush(l, time.Minute)
		require.Empty(t, out.String())
		for range 1000 {
			require.False(t, l.Enabled(ctx, slog.LevelDebug))
			l.Debug("unwanted")
		}
		require.EqualValues(t, 1, s.asked.Load())
		require.True(t, l.Enabled(ctx, slog.LevelInfo), "nothing is known of it")
		require.True(t, l.Enabled(ctx, slog.LevelDebug-1), "what package slog does not name is always asked about")

		s.gate.Lock()
		time.Sleep(disabledLevelTTL)
		require.True(t, l.Enabled(ctx, slog.LevelDebug))
		require.False(t, l.Enabled(ctx, slog.LevelDebug), "one is enough to ask, also if that is stuck")
		s.gate.Unlock()
		level.Set(slog.LevelDebug)
		time.Sleep(disabledLevelTTL)
		for range 2 {
			l.Debug("two")
			Flush(l, time.Minute)
		}
		require.Equal(t, 2, strings.Count(out.String(), "msg=two"))

		level.Set(slog.LevelError)
		l.Warn("three")
		l.Debug("four")
		Flush(l, time.Minute)
		require.False(t, l.Enabled(ctx, slog.LevelWarn))
		require.False(t, l.Enabled(ctx, slog.LevelDebug))
		require.NotContains(t, out.String(), "three")
	})
}

// A line of a level that nobody wants costs no memory.
func TestUnwantedIsFree(t *testing.T) {
	s, _ := newSink(slog.LevelInfo)
	l := New(slog.New(s))
	l.Debug("the first")
	Flush(l, time.Minute)
	// One line a second may be made, which the average leaves out.
	require.Zero(t, testing.AllocsPerRun(1000, func() { l.Debug("unwanted") }))
}

// A handler that is stuck costs lines and nothing else; how many, and where in the order,
// is said once it takes lines again.
func TestStuck(t *testing.T) {
	for name, after := range map[string]bool{"and a line comes after": true, "and none comes after": false} {
		t.Run(name, func(t *testing.T) {
			s, out := newSink(slog.LevelInfo)
			l := New(slog.New(s))
			s.gate.Lock()
			l.Info("line", "i", 0)
			require.Eventually(t, func() bool { return s.asked.Load() > 0 }, time.Minute, time.Millisecond, "it is in hand")
			for i := 1; i < 3*Depth; i++ {
				l.Info("line", "i", i)
			}
			Flush(l, time.Millisecond) // is bounded
			s.gate.Unlock()
			Flush(l, time.Minute)
			if after {
				l.Info("after")
				Flush(l, time.Minute)
			}
			lines := strings.Split(strings.TrimSpace(out.String()), "\n")
			whole := 0
			for i, text := range lines {
				if !strings.Contains(text, fmt.Sprintf(`msg=line i=%d`, i)) {
					break
				}
				whole++
			}
			require.GreaterOrEqual(t, whole, Depth)
			require.LessOrEqual(t, whole, Depth+1, "those that wait, and the one in hand")
			require.Contains(t, lines[whole], "level=WARN")
			require.Contains(t, lines[whole], "logged_by=quorumlock")
			require.Contains(t, lines[whole], fmt.Sprintf("dropped=%d", 3*Depth-whole))
			if after {
				require.Contains(t, lines[whole+1], "msg=after")
			}
			require.Len(t, lines, whole+map[bool]int{true: 2, false: 1}[after])
		})
	}
}

// A handler may log itself, through the logger that it serves, and may wait for Flush.
func TestHandlerThatLogs(t *testing.T) {
	var l *slog.Logger
	s, out := newSink(slog.LevelInfo)
	l = New(slog.New(again{s, func() {
		l.Info("from within")
		Flush(l, time.Millisecond)
	}}))
	l.Warn("hello")
	Flush(l, time.Minute)
	require.Equal(t, 2, strings.Count(out.String(), "\n"))
}

type again struct {
	*sink
	do func()
}

func (a again) Handle(ctx context.Context, r slog.Record) error {
	if r.Level == slog.LevelWarn {
		a.do()
	}
	return a.sink.Handle(ctx, r)
}

// The goroutine that writes ends when there is nothing to be written: a bubble that is left
// with one fails the test.
func TestLeavesNoGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, out := newSink(slog.LevelInfo)
		l := New(slog.New(s))
		var all sync.WaitGroup
		for range 10 {
			all.Go(func() {
				for range 50 {
					l.Info("x")
				}
			})
		}
		all.Wait()
		synctest.Wait()
		require.Equal(t, 500, strings.Count(out.String(), "\n"))
	})
}

func decoded(t *testing.T, text []byte) (line map[string]any) {
	require.NoError(t, json.Unmarshal(text, &line))
	return line
}

func stamp(at time.Time) string { return at.Format("2006-01-02T15:04:05.000Z07:00") }

type wrapper struct{ slog.Handler }

func (w wrapper) QueuedHandler() slog.Handler { return w.Handler }

func TestWrapperSharesTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, out := newSink(slog.LevelInfo)
		wrapped := slog.New(wrapper{New(slog.New(s)).Handler()})
		require.Same(t, wrapped, New(wrapped))
		for _, message := range []string{"first", "second"} {
			s.gate.Lock()
			wrapped.Info(message)
			began := time.Now()
			Flush(wrapped, time.Second)
			Flush(wrapped, time.Second)
			s.gate.Unlock()
			synctest.Wait()
			require.Equal(t, time.Second, time.Since(began), "one timeout for each blocked record")
			require.Contains(t, out.String(), message)
		}
	})
}
