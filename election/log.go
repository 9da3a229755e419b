package election

import (
	"cmp"
	"context"
	"log/slog"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/logqueue"
)

// newLogger returns the logger of one call of Run or Cron. chosen is that of the option Logger, or nil.
func newLogger(chosen *slog.Logger, node *quorumlock.Node) *slog.Logger {
	log := cmp.Or(chosen, impl(node).SessionManager().Log)
	if chosen == nil && log.Handler() == slog.DiscardHandler {
		// The function's errors go nowhere else. But a program that has asked for no log stays quiet while all is well.
		log = slog.New(warningsOnly{slog.Default().Handler()})
	}
	return logqueue.New(log)
}

// warningsOnly drops the records below slog.LevelWarn.
type warningsOnly struct{ slog.Handler }

func (h warningsOnly) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && h.Handler.Enabled(ctx, level)
}

func (h warningsOnly) WithAttrs(attrs []slog.Attr) slog.Handler {
	return warningsOnly{h.Handler.WithAttrs(attrs)}
}

func (h warningsOnly) WithGroup(name string) slog.Handler {
	return warningsOnly{h.Handler.WithGroup(name)}
}
