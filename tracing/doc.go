// Package tracing records acquires and holds as OpenTelemetry spans.
//
//	quorumlock.Options{
//		Tracer: tracing.New(otel.GetTracerProvider()),
//		...
//	}
//
// The span "quorumlock acquire" covers an acquire call, and so shows the wait for the lock. It is a child of the span
// in the caller's ctx. Its child "quorumlock hold" lasts from the grant until the lock is released or lost. Spans that
// are not recorded have negligible cost. docs/MONITORING.md lists the attributes.
//
// It is a separate module, so that only programs that import it link OpenTelemetry. It uses only the API, and the
// program chooses the SDK.
package tracing
