package dashboard

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
)

const (
	overviewRows    = 6  // rows in each contention table of the overview page
	maxEventsShown  = 8  // rows in its table of recent events
	scanCacheFactor = 20 // a scan's result is cached for this many times the scan's duration
)

// A healthView is the cluster's health as the pages show it. Level is a value of api.Cluster.Health.
type healthView struct {
	Level, Text string
	Since       time.Time // zero if unknown
}

// healthOf returns the health as this replica knows it, without contacting other replicas.
func healthOf(s quorumlock.Status) healthView {
	return healthView{string(s.Health.Level), s.Health.Summary, s.Health.Since}
}

// healthStyles maps each health level to its CSS class and heading.
var healthStyles = map[string][2]string{
	"ok": {"good", "Healthy"}, "starting": {"warn", "Starting"}, "degraded": {"warn", "Degraded"}, "critical": {"bad", "Critical"},
	"no majority": {"bad", "No majority"}, "failed": {"bad", "Failed"},
}

func (v healthView) Class() string   { return healthStyles[v.Level][0] }
func (v healthView) Heading() string { return healthStyles[v.Level][1] }

// An overviewPage is the data of the start page.
type overviewPage struct {
	clusterPage
	api.Overview
	HealthBanner healthView   `json:"-"` // the health, for display at the top of the page
	Charts       []chart      `json:"-"`
	Latency      latencyChart `json:"-"`
	Since        time.Time    `json:"-"` // start of the charts
	CanListLocks bool         `json:"-"` // false if the replica cannot list locks, so contention is unknown
}

// loadOverview loads the start page: the state of the cluster, lock contention, recent events and charts.
func (h *handler) loadOverview(ctx context.Context, r *http.Request) (any, error) {
	data, err := h.loadCluster(ctx, r)
	if err != nil {
		return nil, err
	}
	s := h.node.Status()
	v := overviewPage{
		clusterPage: data.(clusterPage), HealthBanner: healthOf(s),
		Overview: api.Overview{Contended: []api.Lock{}, Blockers: []api.Blocker{}},
	}
	v.CanListLocks = usesStaleReads(ctx) // stale reads use local state, and need no quorum
	switch v.Health {                    // set by loadCluster, which also checks for a quorum
	case "ok", "degraded", "critical":
		v.CanListLocks = true
	default: // no quorum is confirmed, so show that result instead of the locally known health
		v.HealthBanner.Level, v.HealthBanner.Text = v.Health, v.Detail
	}
	if v.CanListLocks && mayHaveWaiters(s, v.Slots) {
		v.Overview = h.contention.get(ctx, h)
	}
	v.News = h.history.recentEvents(maxEventsShown) // News is the API's name for the recent events
	v.Charts, v.Latency, v.Since = h.history.charts()
	return v, nil
}

// mayHaveWaiters reports whether any lock may have waiters, so that a contention scan is worthwhile. slots are the
// partitions of the fast tier, whose waiters the Raft groups do not count.
func mayHaveWaiters(s quorumlock.Status, slots []api.Slot) bool {
	return s.Client || // a client has no waiter counts, or none that are current
		slices.ContainsFunc(s.Groups, func(g quorumlock.GroupStatus) bool { return g.Waiting > 0 }) ||
		slices.ContainsFunc(slots, func(s api.Slot) bool { return s.Waits > 0 })
}

// A contentionCache holds the result of the latest scan for contended locks and blocking sessions. All open pages share
// it, because the scan visits every lock.
type contentionCache struct {
	mu      sync.Mutex
	result  api.Overview
	expires time.Time
}

// get returns the cached result, after scanning again if it has expired.
func (c *contentionCache) get(ctx context.Context, h *handler) api.Overview {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Before(c.expires) {
		return c.result
	}
	start := time.Now()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), overviewQueryTimeout)
	defer cancel()
	c.result = api.Overview{Contended: []api.Lock{}, Blockers: []api.Blocker{}}
	waits, blockers := make(map[string]int), make(map[string]*api.Blocker)
	longest := ranking{limit: overviewRows, key: sortKeys["wait"]}
	err := h.scanLocks(ctx, "" /* prefix */, func(info *quorumlock.LockInfo) {
		if len(info.Waiters) == 0 || isElection(info) {
			return
		}
		longest.add(info)
		for _, w := range info.Waiters {
			waits[w.Session.String()]++
		}
		addBlockers(blockers, info)
	})
	if err != nil {
		c.result.Partial = err.Error() // the reason why the result is incomplete
	}
	c.result.Contended = longest.toAPILocks(1 /* maxWaiters */)
	for _, b := range blockers {
		b.SessionWaits = waits[b.Session]
		c.result.Blockers = append(c.result.Blockers, *b)
	}
	slices.SortFunc(c.result.Blockers, func(a, b api.Blocker) int {
		return cmp.Or(cmp.Compare(b.Waiters, a.Waiters), a.Since.Compare(b.Since), cmp.Compare(a.Session, b.Session))
	})
	c.result.Blockers = c.result.Blockers[:min(len(c.result.Blockers), overviewRows)]
	c.expires = time.Now().Add(max(time.Second, scanCacheFactor*time.Since(start)))
	return c.result
}

// addBlockers adds the waiters of a lock to the totals of each session that holds it.
func addBlockers(blockers map[string]*api.Blocker, info *quorumlock.LockInfo) {
	since := waitingSince(info)
	for i, h := range info.Holders {
		if slices.ContainsFunc(info.Holders[:i], func(other quorumlock.Holder) bool { return other.Session == h.Session }) {
			continue
		}
		id := h.Session.String()
		b := blockers[id]
		if b == nil {
			b = &api.Blocker{Session: id, Owner: h.Owner, Since: since}
			blockers[id] = b
		}
		b.Locks, b.Waiters = b.Locks+1, b.Waiters+len(info.Waiters)
		if since.Before(b.Since) {
			b.Since = since
		}
	}
}

// isElection reports whether a holder or a waiter of the lock publishes a value, as the leader and the candidates of an
// election do. Long waits are normal for such a lock.
func isElection(info *quorumlock.LockInfo) bool {
	return slices.ContainsFunc(info.Holders, func(h quorumlock.Holder) bool { return h.Value != "" }) ||
		slices.ContainsFunc(info.Waiters, func(w quorumlock.Waiter) bool { return w.Value != "" })
}

// waitingSince returns the time at which the lock's oldest waiter started to wait.
func waitingSince(info *quorumlock.LockInfo) (since time.Time) {
	for _, w := range info.Waiters {
		if since.IsZero() || w.Since.Before(since) {
			since = w.Since
		}
	}
	return since
}
