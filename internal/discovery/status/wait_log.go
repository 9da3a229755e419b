package status

import (
	"log/slog"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A WaitLog logs what an instance waits for. It skips short waits, and repeats itself at growing intervals.
type WaitLog struct {
	env         *proc.Env
	times       *timing.Times
	level       slog.Level    // of its first record
	since, next time.Duration // uptimes; since is 0 while the instance does not wait
	repeat      backoff.Exponential
}

// NewWaitLog returns a log whose first record about a wait has the given level.
func NewWaitLog(env *proc.Env, times *timing.Times, level slog.Level) *WaitLog {
	return &WaitLog{env: env, times: times, level: level}
}

// Update continues the wait for the given reason, or ends the wait if the reason is "".
func (l *WaitLog) Update(message, reason string) {
	if reason == "" {
		l.Reset()
	} else if level, isDue := l.Advance(); isDue {
		l.env.Log.Log(l.env.Ctx, level, message, "health", reason)
	}
}

// Reset ends the wait.
func (l *WaitLog) Reset() { l.since = 0 }

// Advance begins or continues the wait. It reports whether a record is due, and at which level.
func (l *WaitLog) Advance() (level slog.Level, isDue bool) {
	now := l.env.Uptime()
	if l.since == 0 {
		l.since = now
		l.next = now + l.times.Unreachable
		l.repeat = backoff.Exponential{Min: l.times.MinLogRepeat, Max: timing.MaxLogRepeat}
	}
	if now < l.next {
		return l.level, false
	}
	l.next = now + l.repeat.Next()
	if now-l.since > l.repeat.Min { // longer than a founding takes
		return slog.LevelWarn, true
	}
	return l.level, true
}
