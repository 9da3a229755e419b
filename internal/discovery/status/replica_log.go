package status

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/quorumlock/quorumlock/internal/pkg/logqueue"
)

// Logger returns a logger like log that adds the instance's name to each record about a replica. It is silent once muted is set.
func (n *Names) Logger(log *slog.Logger, muted *atomic.Bool) *slog.Logger {
	return slog.New(replicaLogHandler{log.Handler(), muted, n.OfReplica})
}

type replicaLogHandler struct {
	slog.Handler
	muted  *atomic.Bool
	nameOf func(replica uint64) string
}

var _ logqueue.Wrapper = replicaLogHandler{}

func (h replicaLogHandler) QueuedHandler() slog.Handler { return h.Handler }

func (h replicaLogHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return !h.muted.Load() && h.Handler.Enabled(ctx, level)
}

func (h replicaLogHandler) Handle(ctx context.Context, r slog.Record) error {
	for a := range r.Attrs {
		namesReplica := a.Key == "replica" || a.Key == "peer" || a.Key == "to"
		if id, ok := a.Value.Any().(uint64); ok && namesReplica && h.nameOf(id) != "" {
			r = r.Clone()
			r.Add("instance", h.nameOf(id))
			break
		}
	}
	return h.Handler.Handle(ctx, r)
}

func (h replicaLogHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return replicaLogHandler{h.Handler.WithAttrs(attrs), h.muted, h.nameOf}
}
