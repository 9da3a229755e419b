package lockservice

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// This file holds a test hook, which the project marks with the prefix Probe. The hook is exported for a test in
// internal/fast, the only package that can set up the server of a slot (a shard of the in-memory locks).

// ProbeOpenInSlot opens, in a slot, the session on whose behalf a forwarded call is made. Outside tests, a slot does
// this when it receives the first call of a session.
func ProbeOpenInSlot(ctx context.Context, sl *Slot, call *protocol.ServiceQuery) error {
	return handler{srv: sl.service, caller: &link.Caller{MaxClients: 1000}}.openInSlot(ctx, call)
}
