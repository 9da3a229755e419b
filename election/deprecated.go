package election

import (
	"context"
	"log/slog"
	"time"

	"github.com/quorumlock/quorumlock"
)

// WithGrace is the former name of Grace.
//
// Deprecated: Use [Grace].
func WithGrace(grace time.Duration) Option { return Grace(grace) }

// WithHealth is the former name of Health.
//
// Deprecated: Use [Health].
func WithHealth(check func(ctx context.Context) error, interval time.Duration) Option {
	return Health(check, interval)
}

// WithLogger is the former name of Logger.
//
// Deprecated: Use [Logger].
func WithLogger(log *slog.Logger) Option { return Logger(log) }

// WithRetry is the former name of Retry.
//
// Deprecated: Use [Retry].
func WithRetry(maxBackoff time.Duration) Option { return Retry(maxBackoff) }

// WithValue is the former name of Value.
//
// Deprecated: Use [Value].
func WithValue(value string) Option { return Value(value) }

// WithYield is the former name of Yield.
//
// Deprecated: Use [Yield].
func WithYield(agree func(request quorumlock.YieldRequest) bool) Option { return Yield(agree) }
