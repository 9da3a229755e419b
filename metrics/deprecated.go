package metrics

// WithNames is the former name of ByName.
//
// Deprecated: Use [ByName].
func WithNames() Option { return ByName() }

// These metrics remain because dashboards and alerts written for earlier releases query them.
var (
	deprecatedHoldsPlusWaits = gauge("claims", "Deprecated: use quorumlock_holds + quorumlock_waits.",
		func(r *sample) float64 { return float64(r.Status.Holds + r.Status.Waits) })
	deprecatedMembers = omitOnClients(gauge("members", "Deprecated: use quorumlock_voters.",
		func(r *sample) float64 { return float64(r.Health.Voters) }))
)
