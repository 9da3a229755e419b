package locktype

// A Quota limits what the callers of this process may ask for, so that a faulty caller does
// not starve the rest of the cluster. An acquire must satisfy every quota whose prefix its
// name begins with. Otherwise it is refused at once with a *QuotaError, before it reaches
// the log, and counts for none of them. Renewals, releases and all other calls are never
// limited.
//
// An acquire of several names counts once for each name that a quota applies to. If the
// names are in several groups, it is admitted group by group: when a later group is
// refused, the earlier names are released, but stay counted in Rate. A bound of 0 is no
// bound; a quota without any bound is an error in the options.
type Quota struct {
	// Prefix selects the names by their beginning. Default: all names.
	Prefix string
	// PerSession applies the quota to each session on its own. Default: to all sessions of
	// this process together.
	PerSession bool

	// Rate is the long-term maximum of acquires a second, granted or not.
	Rate float64
	// Burst is how many acquires may come at once after a quiet time. Default: those of one
	// second, and at least 1.
	Burst int
	// Holds is the maximum number of locks held at once. An acquire counts from the call
	// on, until the cluster has freed the lock. So a lock that lingers (Linger) counts until
	// this process gives it back, also while it is idle.
	Holds int
	// Waiters is the maximum number of acquires that wait at once. An acquire counts from
	// the call until its answer, for a free lock the few milliseconds that the cluster
	// takes. TryAcquire does not count.
	Waiters int
}

// What a Quota bounds.
const (
	QuotaRate    = "rate"    // Quota.Rate and Burst
	QuotaHolds   = "holds"   // Quota.Holds
	QuotaWaiters = "waiters" // Quota.Waiters
)

// A QuotaUse says how much of a quota is in use.
type QuotaUse struct {
	Quota    Quota
	Holds    int               // locks held or asked for; per session, those of the session with most
	Waiters  int               // waiting acquires; per session, likewise
	Refusals map[string]uint64 // refused acquires since the node was opened, by Quota...
}
