package app

import (
	"log/slog"

	"github.com/quorumlock/quorumlock/internal/pkg/logqueue"
)

// warn logs a problem with the configuration to slog.Default, because the node may not exist yet.
func warn(message string) { slog.Warn(message, logqueue.Library()) }
