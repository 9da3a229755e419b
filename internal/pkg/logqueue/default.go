package logqueue

import (
	"context"
	"log/slog"
)

// Default returns a logger like those of New, which passes warnings and errors to slog.Default. It drops the other records,
// so that a program that sets no logger stays quiet while all is well.
func Default() *slog.Logger {
	return slog.New(warningsOnly{New(slog.New(currentDefault(defaultHandler))).Handler()})
}

func defaultHandler() slog.Handler { return slog.Default().Handler() }

// A currentDefault looks up its handler for each record, since a program may call slog.SetDefault after it has opened a node.
type currentDefault func() slog.Handler

func (h currentDefault) Enabled(ctx context.Context, level slog.Level) bool {
	return h().Enabled(ctx, level)
}

func (h currentDefault) Handle(ctx context.Context, r slog.Record) error { return h().Handle(ctx, r) }

func (h currentDefault) WithAttrs(attrs []slog.Attr) slog.Handler {
	return currentDefault(func() slog.Handler { return h().WithAttrs(attrs) })
}

func (h currentDefault) WithGroup(name string) slog.Handler {
	return currentDefault(func() slog.Handler { return h().WithGroup(name) })
}

// warningsOnly drops the records below slog.LevelWarn before they are queued. It is a Wrapper.
type warningsOnly struct{ slog.Handler }

func (h warningsOnly) QueuedHandler() slog.Handler { return h.Handler }

func (h warningsOnly) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && h.Handler.Enabled(ctx, level)
}

func (h warningsOnly) WithAttrs(attrs []slog.Attr) slog.Handler {
	return warningsOnly{h.Handler.WithAttrs(attrs)}
}

func (h warningsOnly) WithGroup(name string) slog.Handler {
	return warningsOnly{h.Handler.WithGroup(name)}
}
