package quorumlock

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/session"
)

// A Tracer observes every acquire in this process. Package tracing implements it for OpenTelemetry. Its methods run in
// the caller's goroutine, with none of the library's mutexes held. Calls with invalid arguments are not traced.
type Tracer interface {
	// AcquireStart is called before an acquire sends its request. The returned context,
	// derived from ctx, is used for the rest of the call and passed to AcquireEnd.
	AcquireStart(ctx context.Context, a AcquireStart) context.Context
	// AcquireEnd is called before the call returns.
	AcquireEnd(ctx context.Context, a AcquireEnd)
}

// An AcquireStart holds the arguments of an acquire.
type AcquireStart struct {
	Names []string // the lock names, sorted; must not be modified
	Mode  Mode     // the requested mode
	Try   bool     // true for TryAcquire and TryAcquireAll, which do not wait
}

// An AcquireEnd is the result of an acquire. Exactly one of Hold and Err is nil.
type AcquireEnd struct {
	Hold   *Hold // the granted hold; use its Done or Context to observe its end
	Queued bool  // whether the call waited in the queue
	Err    error // the error returned to the caller
}

// A tracerAdapter adapts a Tracer to the interface Tracer of internal/node, which has the internal session.Hold in
// place of Hold.
type tracerAdapter struct{ Tracer Tracer }

func (t tracerAdapter) AcquireStart(ctx context.Context, names []string, mode Mode, try bool) context.Context {
	return t.Tracer.AcquireStart(ctx, AcquireStart{Names: names, Mode: mode, Try: try})
}

func (t tracerAdapter) AcquireEnd(ctx context.Context, h *session.Hold, queued bool, err error) {
	t.Tracer.AcquireEnd(ctx, AcquireEnd{Hold: (*Hold)(h), Queued: queued, Err: err})
}
