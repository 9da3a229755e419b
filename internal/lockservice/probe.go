package lockservice

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// This file is used only by a test in internal/fast, the only package that can set up the server of a slot (shard) of
// the fast tier.

// ProbeOpenInSlot opens a session in a slot, as a call forwarded from another replica does when the slot does not know
// its session.
func ProbeOpenInSlot(ctx context.Context, sl *Slot, q *protocol.ServiceQuery) error {
	return handler{srv: sl.service, caller: &link.Caller{MaxClients: 1000}}.openInSlot(ctx, q)
}
