package lockservice

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// This file holds a test hook, which the project marks with the prefix Probe. The hook is exported for a test in
// internal/fast, the only package that can set up the server of a slot (a shard of the in-memory fast tier).

// ProbeOpenInSlot opens the session of call in a slot. A replica forwards each lock-service call for a fast lock to the
// owner of the lock's slot. Outside tests, the slot opens the session when it receives its first call.
func ProbeOpenInSlot(ctx context.Context, sl *Slot, call *protocol.ServiceQuery) error {
	return handler{srv: sl.service, caller: &link.Caller{MaxClients: 1000}}.openInSlot(ctx, call)
}
