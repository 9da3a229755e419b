package quorumlock

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/session"
)

// A Tracer observes every acquire of this process, as package tracing does for
// OpenTelemetry. It is called in the caller's goroutine, without locks of the library.
// Calls with invalid arguments are not traced.
type Tracer interface {
	// AcquireStart is called before an acquire sends its request. The returned context,
	// derived from ctx, is used for the rest of the call and passed to AcquireEnd.
	AcquireStart(ctx context.Context, a AcquireStart) context.Context
	// AcquireEnd is called before the call returns.
	AcquireEnd(ctx context.Context, a AcquireEnd)
}

// An AcquireStart has the arguments of an acquire.
type AcquireStart struct {
	Names []string // in order; read-only
	Mode  Mode
	Try   bool // it is a TryAcquire, which does not wait
}

// An AcquireEnd is the result of an acquire: either Hold or Err is nil.
type AcquireEnd struct {
	Hold   *Hold // its Done and Context report its end
	Queued bool  // the call waited in the queue
	Err    error // as returned to the caller
}

type tracerAdapter struct{ Tracer Tracer }

func (t tracerAdapter) AcquireStart(ctx context.Context, names []string, mode Mode, try bool) context.Context {
	return t.Tracer.AcquireStart(ctx, AcquireStart{Names: names, Mode: mode, Try: try})
}

func (t tracerAdapter) AcquireEnd(ctx context.Context, h *session.Hold, queued bool, err error) {
	t.Tracer.AcquireEnd(ctx, AcquireEnd{Hold: (*Hold)(h), Queued: queued, Err: err})
}
