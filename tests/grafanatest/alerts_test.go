package grafanatest

import (
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	client "github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/metrics"
)

// alerts returns which alerts the last scrape gives ground for, in order. How long that has to last is left out.
func (s *server) alerts(t *testing.T, all []rulefmt.Rule) (names []string) {
	t.Helper()
	s.record(t)
	for _, rule := range all {
		for _, one := range s.query(t, rule.Expr) {
			if one.Floats[len(one.Floats)-1].T == s.now.UnixMilli() {
				names = append(names, rule.Alert)
				break
			}
		}
	}
	return names
}

// The alerts say how many replicas a cluster can still lose.
func TestAlertsOfMissingReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t)
		all := rules(t, s)
		c, replicas := simtest.New(t, testenv.Seed(t), false), []uint64{1, 2, 3, 4, 5}
		defer c.Close()
		targets := map[string]client.Gatherer{}
		for _, id := range replicas {
			r := client.NewPedanticRegistry()
			require.NoError(t, r.Register(metrics.New(c.Node(id))))
			targets[instance(id)] = r
		}
		levels := func(is quorumlock.HealthLevel) {
			t.Helper()
			require.Eventually(t, func() bool {
				return !slices.ContainsFunc(slices.Collect(maps.Keys(targets)), func(name string) bool {
					i := slices.IndexFunc(replicas, func(id uint64) bool { return instance(id) == name })
					now := c.Node(replicas[i]).Status()
					return now.Health.Level != is || now.Level != now.MaxLevel
				})
			}, time.Minute, 10*time.Millisecond, "%s", is)
			s.scrape(t, job, targets, func() {})
		}
		levels(quorumlock.HealthOK)
		require.Empty(t, s.alerts(t, all))
		require.Contains(t, s.labelValues(t, "quorumlock_log_sync_seconds_bucket", "le"), "0.262144", "the threshold of QuorumlockSlowDisk")
		for _, step := range []struct {
			level  quorumlock.HealthLevel
			alerts []string
		}{
			{quorumlock.HealthDegraded, []string{"QuorumlockDegraded"}},
			{quorumlock.HealthCritical, []string{"QuorumlockCritical", "QuorumlockDegraded"}},
			{quorumlock.HealthNoMajority, []string{"QuorumlockNoMajority", "QuorumlockCritical", "QuorumlockDegraded", "QuorumlockReplicaNotReady"}},
		} {
			down := replicas[len(targets)-1]
			require.NoError(t, c.Node(down).Close())
			delete(targets, instance(down))
			maps.DeleteFunc(s.series, func(_ string, one *promql.Series) bool { return one.Metric.Get("instance") == instance(down) }) // it is stale
			levels(step.level)
			require.Equal(t, step.alerts, s.alerts(t, all))
		}
	})
}

// The certificate alert waits until a renewal is overdue, however long the certificate lives. It needs no history, so
// it is also right for a new target.
func TestCertificateAlertFollowsTheLifetime(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		name           string
		lifetime, left time.Duration
		fires          bool
	}{
		{"an hour, new", time.Hour, time.Hour, false},
		{"an hour, due after half", time.Hour, 30 * time.Minute, false},
		{"an hour, due after nine tenths", time.Hour, 4 * time.Minute, false},
		{"an hour, overdue", time.Hour, 2 * time.Minute, true},
		{"an hour, expired", time.Hour, -time.Minute, true},
		{"a day, due after two thirds", day, 8 * time.Hour, false},
		{"a day, overdue", day, time.Hour, true},
		{"90 days, due after two thirds", 90 * day, 30 * day, false},
		{"90 days, overdue", 90 * day, 4 * day, true},
		{"ten years, eight days left", 3650 * day, 8 * day, false},
		{"ten years, six days left", 3650 * day, 6 * day, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newServer(t)
			s.now = s.start
			certify := func(instance string, lifetime, left time.Duration) {
				expiry := s.now.Add(left)
				s.sample("quorumlock_ready", job, instance, 1)
				s.sample("quorumlock_certificate_expiry_timestamp_seconds", job, instance, float64(expiry.Unix()))
				s.sample("quorumlock_certificate_start_timestamp_seconds", job, instance, float64(expiry.Add(-lifetime).Unix()))
			}
			certify("app-1:9090", c.lifetime, c.left)
			certify("app-2:9090", time.Hour, time.Hour) // must neither raise nor silence the alert
			if c.fires {
				require.Equal(t, []string{"QuorumlockCertificateExpires"}, s.alerts(t, rules(t, s)))
			} else {
				require.Empty(t, s.alerts(t, rules(t, s)))
			}
		})
	}
}

// All other alerts, by samples as they come from a replica in trouble.
func TestAlertsOfOneReplica(t *testing.T) {
	hour := int64(time.Hour / time.Second)
	for alert, samples := range map[string]map[string][]float64{ // by series: the first and the last value
		"QuorumlockReplicaNotReady":    {`quorumlock_failed`: {0, 1}},
		"QuorumlockSessionsLost":       {`quorumlock_holds_lost_total{cause="session_expired"}`: {0, 1}},
		"QuorumlockElections":          {`quorumlock_leader_changes_total`: {0, 60}, `quorumlock_has_leader`: {1, 1}},
		"QuorumlockSlowDisk":           {`quorumlock_log_sync_seconds_bucket{le="0.1"}`: {0, 10}, `quorumlock_log_sync_seconds_bucket{le="1"}`: {0, 20}, `quorumlock_log_sync_seconds_bucket{le="+Inf"}`: {0, 20}},
		"QuorumlockDisksLost":          {`quorumlock_member_changes_total{step="added"}`: {0, 6}},
		"QuorumlockNoSnapshots":        {`quorumlock_entries_since_snapshot`: {99_000, 600_000}},
		"QuorumlockCertificateExpires": {`quorumlock_certificate_expiry_timestamp_seconds`: {float64(1_700_000_000 + 8*24*hour), float64(1_700_000_000 + 6*24*hour)}},
		"QuorumlockUpgradeUnfinished":  {`quorumlock_level`: {7, 7}, `quorumlock_max_level`: {7, 8}},
	} {
		t.Run(alert, func(t *testing.T) {
			s := newServer(t)
			all := rules(t, s)
			for i := range 10 {
				s.now = s.now.Add(scrapeInterval)
				s.sample("quorumlock_ready", job, "app-1:9090", 1)
				for name, values := range samples {
					metric, err := s.parser.ParseMetric(name)
					require.NoError(t, err)
					value := values[0]
					if i >= 5 {
						value = values[1]
					}
					s.add(labels.NewBuilder(metric).Set("job", job).Set("instance", "app-1:9090").Labels(), value)
				}
				if i == 4 {
					require.Empty(t, s.alerts(t, all))
				}
			}
			require.Equal(t, []string{alert}, s.alerts(t, all))
		})
	}
}
