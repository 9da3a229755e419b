package tracing

import (
	"context"
	"errors"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/quorumlock/quorumlock"
)

// The keys of the spans' attributes.
const (
	keyNames   = "quorumlock.names"
	keyMode    = "quorumlock.mode"
	keyTry     = "quorumlock.try"
	keyQueued  = "quorumlock.queued"
	keyOutcome = "quorumlock.outcome"
	keyToken   = "quorumlock.token"
	keySession = "quorumlock.session"

	keyErrorType = "error.type" // from OpenTelemetry's semantic conventions
)

// The outcomes of a granted acquire and of a hold.
const (
	outcomeGranted  = "granted"
	outcomeReleased = "released"
	outcomeLost     = "lost"
)

// An Option changes a default of New.
type Option func(*tracer)

// OmitHolds omits the spans of holds, which last from the grant of a lock to its release or loss. Use it if holds last
// for days, since a span appears only once it has ended.
func OmitHolds() Option {
	return func(t *tracer) { t.traceHolds = false }
}

// New returns a tracer for quorumlock.Options.Tracer that creates spans with provider. If provider is nil, it records
// nothing.
func New(provider trace.TracerProvider, opts ...Option) quorumlock.Tracer {
	if provider == nil {
		provider = noop.NewTracerProvider()
	}
	t := &tracer{spans: provider.Tracer("github.com/quorumlock/quorumlock/tracing"), traceHolds: true}
	for _, o := range opts {
		if o != nil {
			o(t)
		}
	}
	return t
}

type tracer struct {
	spans      trace.Tracer
	traceHolds bool
}

// AcquireStart starts the span of an acquire.
func (t *tracer) AcquireStart(ctx context.Context, a quorumlock.AcquireStart) context.Context {
	ctx, span := t.spans.Start(ctx, "quorumlock acquire")
	if span.IsRecording() {
		span.SetAttributes(attribute.StringSlice(keyNames, a.Names), attribute.String(keyMode, a.Mode.String()), attribute.Bool(keyTry, a.Try))
	}
	return ctx
}

// AcquireEnd records the outcome and ends the span of an acquire. After a grant it starts the span of the hold, unless
// OmitHolds is set.
func (t *tracer) AcquireEnd(ctx context.Context, a quorumlock.AcquireEnd) {
	span := trace.SpanFromContext(ctx)
	defer span.End()
	if !span.IsRecording() {
		return
	}
	span.SetAttributes(attribute.Bool(keyQueued, a.Queued))
	if a.Err != nil {
		reason := refusalFor(a.Err)
		span.SetAttributes(attribute.String(keyOutcome, reason.String()))
		if reason != quorumlock.RefusalHeld { // finding the lock held by someone else is a normal result, not a failure
			setError(span, reason.String(), a.Err)
		}
		return
	}
	span.SetAttributes(append(holdAttributes(a.Hold), attribute.String(keyOutcome, outcomeGranted))...)
	if t.traceHolds {
		t.traceHold(ctx, a.Hold)
	}
}

// setError marks a span as failed. errorType must come from a small, fixed set: the text of err names locks and owners,
// so it goes only into the status.
func setError(span trace.Span, errorType string, err error) {
	span.SetAttributes(attribute.String(keyErrorType, errorType))
	span.SetStatus(codes.Error, err.Error())
}

func holdAttributes(h *quorumlock.Hold) []attribute.KeyValue {
	kvs := []attribute.KeyValue{attribute.String(keySession, h.Session().ID().String())}
	if t := h.Token(); !t.IsZero() { // a hold that spans several Raft groups has no single fencing token
		kvs = append(kvs, attribute.Int64(keyToken, int64(t)))
	}
	return kvs
}

// traceHold starts the span of a hold, and ends it when the hold ends. It keeps no goroutine waiting meanwhile.
func (t *tracer) traceHold(ctx context.Context, h *quorumlock.Hold) {
	_, span := t.spans.Start(ctx, "quorumlock hold", trace.WithAttributes(holdAttributes(h)...),
		trace.WithAttributes(attribute.StringSlice(keyNames, h.Names())))
	held, cancel := h.Context(context.Background())
	context.AfterFunc(held, func() {
		cancel()
		result := outcomeReleased
		// ErrNotHeld is the cause after a normal Release. Any other cause is a loss.
		if err := context.Cause(held); !errors.Is(err, quorumlock.ErrNotHeld) {
			result = outcomeLost
			setError(span, lossFor(err).String(), err)
		}
		span.SetAttributes(attribute.String(keyOutcome, result))
		span.End()
	})
}

// refusals maps the errors of failed acquires to the failure reasons that quorumlock.Stats uses. A refusal is any
// failure to acquire, even if the caller gave up.
var refusals = []struct {
	err    error
	reason quorumlock.Refusal
}{
	{context.Canceled, quorumlock.RefusalGaveUp},
	{context.DeadlineExceeded, quorumlock.RefusalGaveUp},
	{quorumlock.ErrHeld, quorumlock.RefusalHeld},
	{quorumlock.ErrQueueFull, quorumlock.RefusalQueueFull},
	{quorumlock.ErrMode, quorumlock.RefusalMode},
	{quorumlock.ErrPermits, quorumlock.RefusalPermits},
	{quorumlock.ErrBusy, quorumlock.RefusalBusy},
	{quorumlock.ErrQuota, quorumlock.RefusalQuota},
	{quorumlock.ErrDenied, quorumlock.RefusalDenied},
}

// refusalFor returns the reason for a failed acquire. For any error that is not in refusals, the reason is
// RefusalSession: the caller's session has ended.
func refusalFor(err error) quorumlock.Refusal {
	for _, o := range refusals {
		if errors.Is(err, o.err) {
			return o.reason
		}
	}
	return quorumlock.RefusalSession
}

// lossFor returns the cause under which quorumlock.Stats counts a hold that was lost with err.
func lossFor(err error) quorumlock.Loss {
	switch {
	case errors.Is(err, quorumlock.ErrMaxHold):
		return quorumlock.LossMaxHold
	case errors.Is(err, quorumlock.ErrRevoked):
		return quorumlock.LossRevoked
	case errors.Is(err, quorumlock.ErrSessionExpired):
		return quorumlock.LossExpired
	case errors.Is(err, quorumlock.ErrSessionClosed):
		return quorumlock.LossClosed
	default:
		return quorumlock.LossNode
	}
}
