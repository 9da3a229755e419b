package locktype

// A Quota limits the lock requests of this process's callers, so that a faulty caller cannot starve the rest of the
// cluster. An acquire must satisfy every quota whose prefix matches its name. Otherwise it is rejected immediately with
// a *QuotaError, before it reaches the log, and counts against no quota. Renewals, releases and all other calls are
// never limited.
//
// An acquire of several names counts once for each name that a quota applies to. If the names are in several Raft
// groups, the quotas are checked group by group. This is the one case in which a rejected acquire counts: if it is
// rejected in a later group, its names in the earlier groups are released but still count against Rate.
//
// A limit of 0 means unlimited; a quota without any limit is an invalid option.
type Quota struct {
	// Prefix selects the names that the quota applies to. Default: all names.
	Prefix string
	// PerSession applies the quota to each session separately. Default: all sessions of this process share it.
	PerSession bool

	// Rate is the maximum sustained number of acquires per second, granted or not.
	Rate float64
	// Burst is the number of acquires allowed at once after an idle period. Default: one second's worth, and at least
	// 1.
	Burst int
	// Holds is the maximum number of locks held at once. An acquire counts from the call until the cluster has freed
	// the lock. A lock that this process caches (see Linger) therefore counts until this process gives it back, even
	// while it is idle.
	Holds int
	// Waiters is the maximum number of acquires that wait at once. An acquire counts from the call until its response,
	// which takes a few milliseconds even for a free lock. TryAcquire does not count.
	Waiters int
}

// The names of the limits of a Quota. QuotaError.Bound names the limit that an acquire exceeded, and QuotaUse.Refusals
// counts rejections per limit.
const (
	QuotaRate    = "rate"    // Quota.Rate and Burst
	QuotaHolds   = "holds"   // Quota.Holds
	QuotaWaiters = "waiters" // Quota.Waiters
)

// A QuotaUse reports the current usage of a quota.
type QuotaUse struct {
	Quota    Quota
	Holds    int               // locks held or requested; with PerSession, the maximum over all sessions
	Waiters  int               // waiting acquires; with PerSession, the maximum over all sessions
	Refusals map[string]uint64 // acquires rejected since the node was opened, by QuotaRate, QuotaHolds or QuotaWaiters
}
