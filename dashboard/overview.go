package dashboard

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
)

const (
	maxEventsShown = 8 // rows in the table of recent events
	// recentScan is the age up to which a scan passes for current. The page dates an older one.
	recentScan = 5 * time.Second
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
	surveyResult
	Charts        []chart      `json:"-"`
	Latency       latencyChart `json:"-"`
	Since         time.Time    `json:"-"` // start of the charts
	SkipsFastTier bool         `json:"-"` // the fast tier is too large to be searched for elections
}

// ScanIsOld reports whether the elections and the contention come from a slow scan that is being reused.
func (p overviewPage) ScanIsOld() bool {
	return !p.ScannedAt.IsZero() && time.Since(p.ScannedAt) > recentScan
}

// loadOverview loads the start page: the state of the cluster, elections, lock contention, recent events and charts.
func (h *handler) loadOverview(ctx context.Context, r *http.Request) (any, error) {
	q, err := parseQuery(r)
	if err != nil {
		return nil, err
	}
	v := overviewPage{clusterPage: h.loadCluster(ctx), surveyResult: emptySurvey("" /* partial */)}
	v.SuccessMessage = successMessages[q.Get("done")] // the redirect after an action names it
	for _, m := range slices.Concat(v.Members, v.Instances) {
		v.HighestLevel = max(v.HighestLevel, m.MaxLevel)
	}
	// Stale reads use local state, and need no quorum.
	canListLocks := usesStaleReads(ctx) || slices.Contains([]string{"ok", "degraded", "critical"}, v.Health)
	if canListLocks {
		slots := v.Slots // the survey may outlive this call
		var states *electionStates
		var failing sync.WaitGroup
		failing.Go(func() { v.Failing, states = h.sumUpFailing(ctx) }) // never from the survey, which may be a minute old
		v.surveyResult = h.surveys.get(ctx, func(ctx context.Context) (surveyResult, time.Duration) { return h.survey(ctx, slots) })
		failing.Wait()
		if states != nil {
			v.Elections = slices.Clone(v.Elections) // other pages share the survey
			states.addTo(v.Elections)
		}
		v.SkipsFastTier = skipsFastTier(countFast(slots))
	}
	v.News = h.history.recentEvents(maxEventsShown) // News is the API's name for the recent events
	v.Charts, v.Latency, v.Since = h.history.charts(v.Waiters)
	return v, nil
}
