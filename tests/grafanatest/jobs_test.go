package grafanatest

import (
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/stretchr/testify/require"
)

// firing samples a metric of one scheduled job at two instances, and returns the minutes in which an alert starts and
// ends. A negative value is no sample.
func firing(t *testing.T, alert, metric string, values func(start float64, minute int) [2]float64) (edges []int) {
	t.Helper()
	s := newServer(t)
	for s.now.Sub(s.start) < 150*time.Minute {
		s.now = s.now.Add(scrapeInterval)
		for i, v := range values(float64(s.start.Unix()), int(s.now.Sub(s.start).Minutes())) {
			if v >= 0 {
				s.sample(metric, job, instance(uint64(i)), v, "name", "nightly")
			}
		}
	}
	all := rules(t, s)
	rule := all[slices.IndexFunc(all, func(r rulefmt.Rule) bool { return r.Alert == alert })]
	require.Zero(t, rule.For, "only the expression is evaluated")
	step := scrapeInterval.Milliseconds()
	for _, one := range s.query(t, rule.Expr) {
		require.Equal(t, map[string]string{"job": job, "name": "nightly"}, one.Metric.Map())
		for i, p := range one.Floats {
			if i == 0 || i == len(one.Floats)-1 || one.Floats[i+1].T-one.Floats[i-1].T > 2*step {
				edges = append(edges, int(time.UnixMilli(p.T).Sub(s.start).Minutes()))
			}
		}
	}
	return edges
}

func TestOverdueAlert(t *testing.T) {
	for name, c := range map[string]struct {
		overdue func(minute int) bool // according to the second instance; the first always says so
		want    []int
	}{
		"a stale instance":                       {func(int) bool { return false }, nil},
		"nine minutes late":                      {func(m int) bool { return m < 9 }, nil},
		"only stale instances during a handover": {func(m int) bool { return m == 30 }, nil},
		"a success after an hour":                {func(m int) bool { return m < 60 }, []int{12, 67}},
		"new processes in a rolling update":      {func(m int) bool { return m < 20 || m > 50 || m%3 == 0 }, []int{12, 150}},
	} {
		require.Equal(t, c.want, firing(t, "QuorumlockJobOverdue", "quorumlock_job_due_timestamp_seconds", func(start float64, m int) [2]float64 {
			if c.overdue(m) {
				return [2]float64{start, start}
			}
			return [2]float64{start, start + 86400}
		}), name)
	}
}

func TestOverdueAlertTellsJobsApartUnderAConstantName(t *testing.T) {
	s := newServer(t)
	for s.now.Sub(s.start) < 20*time.Minute {
		s.now = s.now.Add(scrapeInterval)
		for name, due := range map[string]time.Time{"overdue": s.start, "punctual": s.now} {
			s.sample("quorumlock_job_due_timestamp_seconds", job, instance(1), float64(due.Unix()), "name", "billing", "exported_name", name)
		}
	}
	_, alerts := s.evaluate(t)
	require.Contains(t, alerts, "JobOverdue")
}

func TestSkippedAndFailedAlerts(t *testing.T) {
	for name, c := range map[string]struct {
		minutes [3]float64 // the exported time, from the minutes 0, 70 and 80
		want    []int
	}{
		"nothing":                            {[3]float64{-1, 0, 0}, nil},
		"the process stops after its report": {[3]float64{-1, 70, -1}, []int{70, 129}},
		"a new process reads an old record":  {[3]float64{-1, 5, 5}, nil},
		"an old report, and failed scrapes":  {[3]float64{1, -1, 1}, []int{0, 60}},
		"one report at each start":           {[3]float64{1, -1, 80}, []int{0, 60, 80, 139}},
	} {
		values := func(start float64, m int) [2]float64 {
			value := c.minutes[min(max(m-60, 0)/10, 2)]
			if value > 0 {
				value = start + 60*value
			}
			return [2]float64{0, value}
		}
		require.Equal(t, c.want, firing(t, "QuorumlockJobSkipped", "quorumlock_job_last_skip_timestamp_seconds", values), name)
		require.Equal(t, c.want, firing(t, "QuorumlockJobFailed", "quorumlock_job_last_failure_timestamp_seconds", values), name)
	}
}

func TestSkippedAlertReadsTheRecordedSeries(t *testing.T) {
	for name, c := range map[string]struct {
		lastSeen []time.Duration // at each evaluation, relative to the unknown run
		fires    bool
	}{
		"the old pods were gone":  {[]time.Duration{-time.Minute}, true},
		"the old pods were there": {[]time.Duration{-time.Minute, time.Minute}, false},
		// Prometheus marks a removed target as stale up to two scrapes late, and backdates the mark.
		"the old pods only seemed to be there": {[]time.Duration{time.Minute, -time.Minute}, true},
	} {
		s := newServer(t)
		planned := s.start.Add(-10 * time.Minute)
		// A rule operator may add labels of its own, such as the namespace.
		recorded := labels.FromStrings("__name__", "job_name:quorumlock_job_last_seen_timestamp_seconds:max5m",
			"job", job, "name", "nightly", "namespace", "shop")
		for _, lastSeen := range c.lastSeen {
			s.now = s.now.Add(scrapeInterval)
			s.add(recorded, float64(planned.Add(lastSeen).Unix()))
		}
		s.sample("quorumlock_job_last_unknown_timestamp_seconds", job, instance(1), float64(planned.Unix()), "name", "nightly")
		fired, _ := s.evaluate(t)
		require.Equal(t, c.fires, slices.Contains(fired, "JobSkipped"), name)
	}
}

func TestSingletonAlert(t *testing.T) {
	for name, c := range map[string]struct {
		failures func(minute int) int
		leading  float64
		fires    bool
	}{
		"it fails at once":             {func(m int) int { return 2 * m }, 0, true},
		"it fails after a timeout":     {func(m int) int { return m / 2 }, 1, true},
		"a long backoff":               {func(m int) int { return min(m, 5) + m/40 }, 0, true},
		"a short outage":               {func(m int) int { return 10 * min(m, 3) }, 1, false},
		"rare failures":                {func(m int) int { return m / 20 }, 1, false},
		"terms too short for a scrape": {func(int) int { return 0 }, 0, false},
	} {
		s := newServer(t)
		for s.now.Sub(s.start) < 100*time.Minute {
			s.now = s.now.Add(scrapeInterval)
			s.sample("quorumlock_election_failures_total", job, instance(1), float64(c.failures(int(s.now.Sub(s.start).Minutes()))), "name", "exporter")
			s.sample("quorumlock_election_leading", job, instance(1), c.leading, "name", "exporter")
		}
		fired, stillFiring := s.evaluate(t)
		require.Equal(t, c.fires, slices.Contains(fired, "SingletonFailing"), name)
		require.Equal(t, c.fires, slices.Contains(stillFiring, "SingletonFailing"), name)
	}
}
