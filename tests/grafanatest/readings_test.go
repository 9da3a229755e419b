package grafanatest

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/grafana/grafana-foundation-sdk/go/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"
)

// sample adds a sample of one instance at the time of the last scrape.
func (s *server) sample(name, job, instance string, v float64, more ...string) {
	s.add(labels.FromStrings(append([]string{"__name__", name, "job", job, "instance", instance}, more...)...), v)
}

// stale is what Prometheus appends to each series of a target that it fails to scrape, or that is removed.
var stale = math.Float64frombits(value.StaleNaN)

// outage scrapes two healthy clusters, of which one then loses all its replicas at once.
func (s *server) outage(t *testing.T) {
	for _, down := range []bool{false, true} {
		s.now = s.now.Add(scrapeInterval)
		for _, cluster := range []string{job, "other"} {
			for id := range uint64(3) {
				for name, v := range map[string]float64{"quorumlock_ready": 1, "quorumlock_voters": 3, "quorumlock_voters_reachable": 3} {
					if down && cluster == job {
						v = stale
					}
					s.sample(name, cluster, instance(id), v)
				}
			}
		}
		if !down {
			require.Empty(t, s.alerts(t, rules(t, s)))
		}
	}
}

func TestAlertsWhenAllReplicasAreDown(t *testing.T) {
	s := newServer(t)
	all := rules(t, s)
	s.outage(t)
	require.Equal(t, []string{"QuorumlockDown"}, s.alerts(t, all))
	for _, rule := range all {
		for _, one := range s.query(t, rule.Expr) {
			require.Equal(t, job, one.Metric.Get("job"), rule.Alert)
		}
	}

	s.now = s.now.Add(23 * time.Hour)
	s.start = s.now
	s.sample("quorumlock_ready", job, "client", 0)
	require.Contains(t, s.alerts(t, all), "QuorumlockDown", "a client is no replica")

	s.now = s.now.Add(48 * time.Hour)
	s.start = s.now
	require.Equal(t, []string{"QuorumlockNoMetrics"}, s.alerts(t, all))
}

// A stat shows the last value that it is given. Of a range query, that is the last one before the outage.
func TestStatsShowThePresent(t *testing.T) {
	d, s := load(t), newServer(t)
	for _, p := range d.Panels {
		for _, q := range p.Panel.Targets {
			instant := q.(*prometheus.Dataquery).Instant
			require.Equal(t, p.Panel.Type == "stat", instant != nil && *instant, *p.Panel.Title)
		}
	}
	s.outage(t)
	s.start = s.now
	ready := map[string]float64{}
	for _, one := range (&scene{server: s}).ask(t, d)["Replicas ready A"] {
		ready[one.Metric.Get("job")] = one.Floats[0].F
	}
	require.Equal(t, map[string]float64{job: 0, "other": 3}, ready)
}

// syncs scrapes a replica for two minutes. Each interval has the given number of syncs of each duration.
func (s *server) syncs(each map[time.Duration]float64) {
	for scrape := range 8 {
		s.now = s.now.Add(scrapeInterval)
		var count, sum float64
		buckets := map[float64]float64{}
		for d, n := range each {
			n *= float64(scrape)
			count, sum = count+n, sum+n*d.Seconds()
			for bound := 16; bound <= 1<<34; bound *= 4 { // in microseconds, as the collector has them
				buckets[float64(bound)*1e-6] += 0
				if d.Microseconds() <= int64(bound) {
					buckets[float64(bound)*1e-6] += n
				}
			}
		}
		buckets[math.Inf(1)] = count
		for le, n := range buckets {
			s.sample("quorumlock_log_sync_seconds_bucket", job, instance(1), n, "le", fmt.Sprint(le))
		}
		s.sample("quorumlock_log_sync_seconds_count", job, instance(1), count)
		s.sample("quorumlock_log_sync_seconds_sum", job, instance(1), sum)
		s.sample("quorumlock_ready", job, instance(1), 1)
	}
}

func TestSlowDisk(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		syncs map[time.Duration]float64
		slow  bool
	}{
		{map[time.Duration]float64{ms: 0}, false},
		{map[time.Duration]float64{70 * ms: 100}, false},
		{map[time.Duration]float64{190 * ms: 100}, false},
		{map[time.Duration]float64{210 * ms: 100}, true},
		{map[time.Duration]float64{ms: 995, 300 * ms: 5}, false},
		{map[time.Duration]float64{70 * ms: 995, 300 * ms: 5}, false},
		{map[time.Duration]float64{ms: 985, 300 * ms: 15}, true},
	} {
		s := newServer(t)
		s.syncs(c.syncs)
		var want []string
		if c.slow {
			want = []string{"QuorumlockSlowDisk"}
		}
		require.Equal(t, want, s.alerts(t, rules(t, s)), "%v", c.syncs)
	}
}

func TestDashboardShowsTheExactMeanOfSyncs(t *testing.T) {
	s := newServer(t)
	s.syncs(map[time.Duration]float64{70 * time.Millisecond: 100})
	mean := (&scene{server: s}).ask(t, load(t))["Log sync latency D"]
	require.Len(t, mean, 1)
	require.InDelta(t, 0.07, mean[0].Floats[len(mean[0].Floats)-1].F, 1e-9)
}

// One restart changes the leader of many groups.
func TestElectionsCountPerGroup(t *testing.T) {
	for changes, want := range map[float64][]string{2 * 16: nil, 12 * 16: {"QuorumlockElections"}} {
		s := newServer(t)
		for scrape := range 20 {
			s.now = s.now.Add(scrapeInterval)
			s.sample("quorumlock_ready", job, instance(1), 1)
			s.sample("quorumlock_leader_changes_total", job, instance(1), changes*float64(scrape/10))
			for group := range 16 {
				s.sample("quorumlock_has_leader", job, instance(1), 1, "group", fmt.Sprint(group))
			}
		}
		require.Equal(t, want, s.alerts(t, rules(t, s)), "%v changes", changes)
	}
}
