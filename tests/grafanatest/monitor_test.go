package grafanatest

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	client "github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/metrics"
)

// A monitor scrapes a cluster on simulated time. Each node is a candidate in one election, and schedules a daily job.
type monitor struct {
	*testcluster.Cluster
	t          *testing.T
	server     *server
	registries map[*testcluster.Node]client.Gatherer
	resign     map[*testcluster.Node]func()
	job        func(context.Context, *quorumlock.Node) error // of the nodes that start from now on
}

func dailyJob(ctx context.Context, node *quorumlock.Node) error {
	succeed := func(context.Context, time.Time, fencing.Token) error { return nil }
	return election.Cron(ctx, node, "report", election.Every(24*time.Hour), succeed, election.AtLeastOnce())
}

// monitored runs a subtest on a healthy cluster that has been scraped from its start.
func monitored(t *testing.T, name string, d testcluster.Deployment, test func(*testing.T, *monitor)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			m := newMonitor(t, d)
			m.start(m.Nodes...)
			m.awaitHealthy()
			test(t, m)
		})
	})
}

func newMonitor(t *testing.T, d testcluster.Deployment) *monitor {
	s := newServer(t)
	s.start, s.now = time.Now(), time.Now().Add(-scrapeInterval)
	return &monitor{testcluster.New(t, d), t, s, map[*testcluster.Node]client.Gatherer{}, map[*testcluster.Node]func(){}, dailyJob}
}

func (m *monitor) start(nodes ...*testcluster.Node) {
	for _, n := range nodes {
		node, registry := n.Start().Node, client.NewRegistry()
		registry.MustRegister(metrics.New(node))
		ctx, cancel := context.WithCancel(m.t.Context())
		var program sync.WaitGroup
		program.Go(func() {
			_ = election.Run(ctx, node, "mailer", func(ctx context.Context, _ *election.Term) error { // fails if the node crashes
				<-ctx.Done()
				return nil
			})
		})
		job := m.job
		program.Go(func() { _ = job(ctx, node) })
		m.registries[n], m.resign[n] = registry, func() { cancel(); program.Wait() }
		m.t.Cleanup(m.resign[n])
	}
}

// shutdown stops a node as SIGTERM would.
func (m *monitor) shutdown(n *testcluster.Node) {
	m.resign[n]()
	require.NoError(m.t, n.Shutdown(testenv.Within(m.t, 30*time.Second)))
	n.Stop()
}

// run lets time pass, and makes the scrapes that fall due.
func (m *monitor) run(d time.Duration) {
	s, end := m.server, time.Now().Add(d)
	for !s.now.Add(scrapeInterval).After(end) {
		time.Sleep(time.Until(s.now.Add(scrapeInterval)))
		targets := map[string]client.Gatherer{}
		for _, n := range m.Running() {
			targets[n.Name] = m.registries[n]
		}
		s.scrape(m.t, job, targets, func() {})
		s.fill(func(float64) float64 { return stale })
	}
	time.Sleep(time.Until(end))
}

// await runs until check succeeds.
func (m *monitor) await(check func() error) {
	m.t.Helper()
	deadline := time.Now().Add(3 * time.Minute)
	for err := check(); err != nil; err = check() {
		require.True(m.t, time.Now().Before(deadline), err)
		m.run(time.Second)
	}
}

// awaitHealthy runs until the cluster is healthy, and has been scraped so.
func (m *monitor) awaitHealthy() {
	m.t.Helper()
	m.await(m.CheckHealthy)
	m.run(scrapeInterval)
}

// panel returns the sum of what a query of the dashboard shows now.
func (m *monitor) panel(name string) (sum float64) {
	d := load(m.t)
	for where, q := range queries(d) {
		if where != name {
			continue
		}
		answer := m.server.query(m.t, "sum("+substitute(m.t, d, q.Expr)+")")
		require.Len(m.t, answer, 1, name)
		return answer[0].Floats[len(answer[0].Floats)-1].F
	}
	require.Fail(m.t, "no such query", name)
	return 0
}

// requireFiring requires that exactly these alerts fire now.
func (m *monitor) requireFiring(want ...string) {
	m.t.Helper()
	_, firing := m.server.evaluate(m.t)
	require.ElementsMatch(m.t, want, firing)
}

// requireResolved ends a test. It repeats the last scrape for over an hour, which is cheaper than running the cluster.
// Exactly the given alerts must have fired since the start, and none may still do so.
func (m *monitor) requireResolved(want ...string) {
	m.t.Helper()
	m.repeatLastScrape(61 * time.Minute)
	fired, firing := m.server.evaluate(m.t)
	require.ElementsMatch(m.t, want, fired)
	require.Empty(m.t, firing)
}

// repeatLastScrape lets time pass for the server alone. The cluster must not be scraped afterwards.
func (m *monitor) repeatLastScrape(d time.Duration) {
	for range d / scrapeInterval {
		m.server.now = m.server.now.Add(scrapeInterval)
		m.server.fill(func(last float64) float64 { return last })
	}
}

// fill adds a sample to each series that lacks one for the present scrape, and is not stale.
func (s *server) fill(next func(last float64) float64) {
	for _, one := range s.series {
		if last := one.Floats[len(one.Floats)-1]; last.T < s.now.UnixMilli() && !value.IsStaleNaN(last.F) {
			one.Floats = append(one.Floats, promql.FPoint{T: s.now.UnixMilli(), F: next(last.F)})
		}
	}
}

// evaluate applies all rules, with their `for`, at each scrape. It returns the alerts that have ever fired and those that
// fire now, without their common prefix.
func (s *server) evaluate(t *testing.T) (fired, firing []string) {
	t.Helper()
	s.record(t)
	for _, rule := range rules(t, s) {
		name := strings.TrimPrefix(rule.Alert, "Quorumlock")
		for _, one := range s.firing(t, rule) {
			fired = append(fired, name)
			if one.Floats[len(one.Floats)-1].T == s.now.UnixMilli() {
				firing = append(firing, name)
			}
		}
	}
	return slices.Compact(fired), slices.Compact(firing)
}

// firing returns the alerts of a rule, each with a sample for every scrape at which it has fired.
func (s *server) firing(t *testing.T, rule rulefmt.Rule) (alerts promql.Matrix) {
	t.Helper()
	for _, one := range s.query(t, rule.Expr) {
		alert := promql.Series{Metric: one.Metric}
		var pendingSince int64
		for i, p := range one.Floats {
			if i == 0 || p.T-one.Floats[i-1].T > scrapeInterval.Milliseconds() {
				pendingSince = p.T
			}
			if p.T-pendingSince >= time.Duration(rule.For).Milliseconds() {
				alert.Floats = append(alert.Floats, promql.FPoint{T: p.T, F: 1})
			}
		}
		if len(alert.Floats) > 0 {
			alerts = append(alerts, alert)
		}
	}
	return alerts
}
