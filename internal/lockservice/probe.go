package lockservice

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// A test of internal/fast calls this, since only that package has the server of a slot. Nothing else does.

// ProbeOpenHosted does what a call does that has found its hosted session unknown in a slot.
func ProbeOpenHosted(ctx context.Context, sl *Slot, q *protocol.ServiceQuery) error {
	return hosting{srv: sl.service, caller: &link.Caller{MaxClients: 1000}}.openInSlot(ctx, q)
}
