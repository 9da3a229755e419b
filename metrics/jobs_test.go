package metrics_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/locktest"
	"github.com/quorumlock/quorumlock/metrics"
)

// valuesOf returns the metrics of one job or election.
func valuesOf(t *testing.T, r prometheus.Gatherer, name string) map[string]float64 {
	t.Helper()
	families, err := r.Gather()
	require.NoError(t, err)
	values := map[string]float64{}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if l := m.GetLabel(); len(l) == 1 && l[0].GetName() == "name" && l[0].GetValue() == name {
				values[strings.TrimPrefix(f.GetName(), "quorumlock_")] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
		}
	}
	return values
}

func TestJobsAndElections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		at := func(seconds int64) float64 { return float64(start.Unix() + seconds) }
		n := locktest.New(t, locktest.Config{Replicas: 1}).Node(1)
		r := gather(t, metrics.New(n))
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		running.Go(func() {
			_ = election.Cron(ctx, n, "report", election.Every(10*time.Second), func(_ context.Context, planned time.Time, _ fencing.Token) error {
				if planned.Sub(start) == 10*time.Second {
					time.Sleep(32 * time.Second) // skips the runs at 20 s and 30 s
					return errors.New("timeout")
				}
				time.Sleep(2 * time.Second)
				return nil
			})
		})
		running.Go(func() {
			terms := 0
			_ = election.Run(ctx, n, "mailer", func(ctx context.Context, _ *election.Term) error {
				if terms++; terms <= 2 {
					return errors.New("no mail server")
				}
				<-ctx.Done()
				return nil
			}, election.Retry(time.Second))
		})
		time.Sleep(time.Until(start.Add(9 * time.Second)))
		require.Equal(t, map[string]float64{
			"job_due_timestamp_seconds": at(10), "job_failures_total": 0, "job_skips_total": 0,
			"job_last_failure_timestamp_seconds": 0, "job_last_skip_timestamp_seconds": 0, "job_last_unknown_timestamp_seconds": 0,
		}, valuesOf(t, r, "report"))
		time.Sleep(40 * time.Second)
		got := valuesOf(t, r, "report")
		require.InDelta(t, at(44), got["job_last_success_timestamp_seconds"], 2, "a run begins with a jitter")
		delete(got, "job_last_success_timestamp_seconds")
		for event, want := range map[string]float64{"failure": at(42), "skip": at(42), "unknown": 0} {
			name := "job_last_" + event + "_timestamp_seconds"
			require.InDelta(t, want, got[name], 1, name)
			delete(got, name)
		}
		require.Equal(t, map[string]float64{"job_due_timestamp_seconds": at(50), "job_last_duration_seconds": 2, "job_failures_total": 1, "job_skips_total": 2}, got)
		require.Equal(t, map[string]float64{"election_leading": 1, "election_failures_total": 2}, valuesOf(t, r, "mailer"))
		cancel()
		running.Wait()
		require.Empty(t, valuesOf(t, r, "report"), "a stopped job must not become overdue")
	})
}
