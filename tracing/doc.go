// Package tracing records acquires and holds as OpenTelemetry spans.
//
//	quorumlock.Options{
//		Tracer: tracing.New(otel.GetTracerProvider()),
//		...
//	}
//
// The span "quorumlock acquire" covers an acquire call, and so shows the wait for the lock. It is a child of the span
// in the caller's ctx. Its child "quorumlock hold" lasts from the grant until the lock is released or lost. Spans that
// are not recorded have negligible cost.
//
// An acquire is an error if the lock was not granted, unless a try found it held. A hold is an error if the lock was
// lost. The attributes are:
//
//   - quorumlock.names: the names, sorted.
//   - quorumlock.token: the fencing token. For several names it is the largest, and absent if they span groups.
//   - quorumlock.session: the session's ID, once granted.
//   - quorumlock.outcome: "granted" or the quorumlock.Refusal of an acquire, and "released" or "lost" for a hold.
//   - error.type, on an error: the quorumlock.Refusal, or a hold's quorumlock.Loss.
//   - quorumlock.mode, on an acquire: "exclusive", "shared" or "counted".
//   - quorumlock.try and quorumlock.queued, on an acquire: whether it was a try, and whether it waited in the queue.
//
// It is a separate module, so that only programs that import it link OpenTelemetry. It uses only the API, and the
// program chooses the SDK.
package tracing
