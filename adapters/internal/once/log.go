package once

import (
	"log/slog"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/node"
)

// Logger returns the logger of n.
func Logger(n *quorumlock.Node) *slog.Logger { return (*node.Node)(n).SessionManager().Log }
