package server

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// A test of internal/fast calls this, since only that package has the server of a slot. Nothing else does.

// ProbeOpenHosted does what a call does that has found its hosted session unknown in a slot.
func ProbeOpenHosted(ctx context.Context, srv *Server, q *protocol.HostedQuestion) error {
	return hosting{srv: srv, caller: &link.Caller{MaxClients: 1000}}.openInSlot(ctx, q)
}
