package discovery

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
)

// redundantMessages are prefixes of what a hosted replica need not log. Its instance or the instance's client reports
// the same condition, without advice that is meant for an operator who manages the members.
var redundantMessages = []string{
	"nothing can be locked", "this replica has failed", "a replica waits to", "a peer refuses this replica",
	"this process is starved of CPU", "this process is no longer starved of CPU",
}

// A replicaLogHandler filters the log of a hosted replica. It drops all records once muted is set.
type replicaLogHandler struct {
	slog.Handler
	muted *atomic.Bool
}

func (h replicaLogHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return !h.muted.Load() && h.Handler.Enabled(ctx, level)
}

func (h replicaLogHandler) Handle(ctx context.Context, r slog.Record) error {
	if slices.ContainsFunc(redundantMessages, func(prefix string) bool { return strings.HasPrefix(r.Message, prefix) }) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func (h replicaLogHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return replicaLogHandler{h.Handler.WithAttrs(attrs), h.muted}
}
