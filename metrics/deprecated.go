package metrics

// WithNames is the former name of ByName.
//
// Deprecated: Use [ByName].
func WithNames() Option { return ByName() }

// Dashboards and alerts written for earlier releases query these.
var (
	deprecatedClaims = gauge("claims", "Deprecated: use quorumlock_holds + quorumlock_waits.",
		func(r *reading) float64 { return float64(r.Status.Holds + r.Status.Waits) })
	deprecatedMembers = ofReplicas(gauge("members", "Deprecated: use quorumlock_voters.",
		func(r *reading) float64 { return float64(r.Health.Voters) }))
)
