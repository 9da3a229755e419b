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
	foremost   = 6  // rows of each table of the first page
	newsShown  = 8  // of them
	searchRest = 20 // how many times as long as a search took there is no other one
)

// A condition is how the cluster is: a value of api.Cluster.Health, with more to it.
type condition struct {
	Level, Text string
	Since       time.Time // zero if unknown
}

// conditionOf returns what a replica knows of the cluster without asking the others.
func conditionOf(s quorumlock.Status) condition {
	return condition{string(s.Health.Level), s.Health.Summary, s.Health.Since}
}

// looks are how the page shows each level, and its heading.
var looks = map[string][2]string{
	"ok": {"good", "Healthy"}, "starting": {"warn", "Starting"}, "degraded": {"warn", "Degraded"}, "critical": {"bad", "Critical"},
	"no majority": {"bad", "No majority"}, "failed": {"bad", "Failed"},
}

func (c condition) Look() string { return looks[c.Level][0] }
func (c condition) Word() string { return looks[c.Level][1] }

type overviewPage struct {
	clusterPage
	api.Overview
	Condition condition    `json:"-"`
	Charts    []chart      `json:"-"`
	Latency   latencyChart `json:"-"`
	Since     time.Time    `json:"-"` // of the charts
	Looked    bool         `json:"-"` // for those who wait
}

// overview is the page that one opens first: the cluster, and what may be wrong in it.
func (h *handler) overview(ctx context.Context, r *http.Request) (any, error) {
	data, err := h.cluster(ctx, r)
	if err != nil {
		return nil, err
	}
	s := h.node.Status()
	v := overviewPage{
		clusterPage: data.(clusterPage), Condition: conditionOf(s),
		Overview: api.Overview{Contended: []api.Lock{}, Blockers: []api.Blocker{}},
	}
	v.Looked = stale(ctx)
	switch v.Health {
	case "ok", "degraded", "critical":
		v.Looked = true
	default: // a majority was asked, and did not answer
		v.Condition.Level, v.Condition.Text = v.Health, v.Detail
	}
	if v.Looked && someWait(s, v.Slots) {
		v.Overview = h.contention.look(ctx, h)
	}
	v.News = h.past.lately(newsShown)
	v.Charts, v.Latency, v.Since = h.past.charts()
	return v, nil
}

// someWait reports whether it is worth a look who waits for whom.
func someWait(s quorumlock.Status, slots []api.Slot) bool {
	return s.Client || // which knows no numbers
		slices.ContainsFunc(s.Groups, func(g quorumlock.GroupStatus) bool { return g.Waiting > 0 }) ||
		slices.ContainsFunc(slots, func(s api.Slot) bool { return s.Waits > 0 })
}

// A contention is what was found of who waits for whom. Many open pages share it, since it
// takes a look at every lock.
type contention struct {
	mu    sync.Mutex
	found api.Overview
	until time.Time
}

func (c *contention) look(ctx context.Context, h *handler) api.Overview {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Before(c.until) {
		return c.found
	}
	begun := time.Now()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), healthTimeout)
	defer cancel()
	c.found = api.Overview{Contended: []api.Lock{}, Blockers: []api.Blocker{}}
	waits, blockers := make(map[string]int), make(map[string]*api.Blocker)
	longest := ranking{limit: foremost, key: orders["wait"]}
	err := h.snapshot(ctx, "", func(info *quorumlock.LockInfo) {
		if len(info.Waiters) == 0 || isElection(info) {
			return
		}
		longest.add(info)
		for _, w := range info.Waiters {
			waits[w.Session.String()]++
		}
		blame(blockers, info)
	})
	if err != nil {
		c.found.Partial = err.Error()
	}
	c.found.Contended = longest.view(1)
	for _, b := range blockers {
		b.SessionWaits = waits[b.Session]
		c.found.Blockers = append(c.found.Blockers, *b)
	}
	slices.SortFunc(c.found.Blockers, func(a, b api.Blocker) int {
		return cmp.Or(cmp.Compare(b.Waiters, a.Waiters), a.Since.Compare(b.Since), cmp.Compare(a.Session, b.Session))
	})
	c.found.Blockers = c.found.Blockers[:min(len(c.found.Blockers), foremost)]
	c.until = time.Now().Add(max(time.Second, searchRest*time.Since(begun)))
	return c.found
}

// blame counts who waits for each holder of a lock.
func blame(blockers map[string]*api.Blocker, info *quorumlock.LockInfo) {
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

// isElection reports whether a lock's holder or a waiter publishes a value, as leaders and candidates
// of an election do: to wait there is no trouble.
func isElection(info *quorumlock.LockInfo) bool {
	return slices.ContainsFunc(info.Holders, func(h quorumlock.Holder) bool { return h.Value != "" }) ||
		slices.ContainsFunc(info.Waiters, func(w quorumlock.Waiter) bool { return w.Value != "" })
}

// waitingSince returns since when a lock has been waited for.
func waitingSince(info *quorumlock.LockInfo) (since time.Time) {
	for _, w := range info.Waiters {
		if since.IsZero() || w.Since.Before(since) {
			since = w.Since
		}
	}
	return since
}
