package tracing

// WithoutHolds is the former name of OmitHolds.
//
// Deprecated: Use [OmitHolds].
func WithoutHolds() Option { return OmitHolds() }
