package node

import (
	"context"
	"log/slog"

	"github.com/quorumlock/quorumlock/internal/pkg/logqueue"
)

// ReportLogger returns the logger for jobs and singletons. Their errors go nowhere else, so a node without a logger sends
// them to slog.Default. It sends only warnings and errors, so that such a program stays quiet while all is well.
func (n *Node) ReportLogger() *slog.Logger {
	handler := n.manager.Log.Handler()
	if wrapper, ok := handler.(logqueue.Wrapper); ok { // an instance wraps even the handler that discards
		handler = wrapper.QueuedHandler()
	}
	if handler == slog.DiscardHandler {
		return logqueue.New(slog.New(warningsOnly{slog.Default().Handler()}))
	}
	return n.manager.Log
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
