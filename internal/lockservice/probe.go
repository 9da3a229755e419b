package lockservice

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// This file holds test hooks, which the project marks with the prefix Probe.

// ProbeOpenInSlot opens the session of call in a slot. A replica forwards each lock-service call for a fast lock to the
// owner of the lock's slot. Outside tests, the slot opens the session when it receives its first call. The hook is exported
// for internal/fast, the only package that can set up the server of a slot (a shard of the in-memory fast tier).
func ProbeOpenInSlot(ctx context.Context, sl *Slot, call *protocol.ServiceQuery) error {
	return handler{srv: sl.service, caller: &link.Caller{MaxClients: 1000}}.openInSlot(ctx, call)
}

// ProbeAsEarlierRelease returns a context with which a replica's lock service opens unnumbered sessions, and takes free
// locks for them. Tests thereby get the state that an earlier release leaves behind. A forwarded call loses the mark.
func ProbeAsEarlierRelease(ctx context.Context) context.Context {
	return context.WithValue(ctx, earlierReleaseKey{}, true)
}

type earlierReleaseKey struct{}

func actsAsEarlierRelease(ctx context.Context) bool { return ctx.Value(earlierReleaseKey{}) != nil }
