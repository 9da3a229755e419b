package grafanatest

import (
	"os"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"sigs.k8s.io/yaml"
)

// A promtoolFile has the part of promtool's format that the cases use. So the cases need no promtool.
type promtoolFile struct {
	RuleFiles          []string       `json:"rule_files"`
	EvaluationInterval model.Duration `json:"evaluation_interval"`
	Tests              []struct {
		Name     string
		Interval model.Duration
		Series   []struct{ Series, Values string } `json:"input_series"`
		Queries  []promtoolQuery                   `json:"promql_expr_test"`
	}
}

type promtoolQuery struct {
	Expr    string
	At      model.Duration `json:"eval_time"`
	Samples []struct {
		Labels string
		Value  float64
	} `json:"exp_samples"`
}

func TestPromtoolCases(t *testing.T) {
	text, err := os.ReadFile("testdata/spread_alerts.yaml")
	require.NoError(t, err)
	var file promtoolFile
	require.NoError(t, yaml.UnmarshalStrict(text, &file))
	require.EqualValues(t, scrapeInterval, file.EvaluationInterval)
	for _, c := range file.Tests {
		t.Run(c.Name, func(t *testing.T) {
			s := newServer(t)
			for _, input := range c.Series {
				s.load(t, input.Series+" "+input.Values, time.Duration(c.Interval))
			}
			for _, q := range c.Queries {
				s.now = s.start.Add(time.Duration(q.At))
				s.recordAlerts(t)
				s.requireAnswer(t, q)
			}
		})
	}
}

// load stores a series that is given in promtool's notation.
func (s *server) load(t *testing.T, series string, interval time.Duration) {
	t.Helper()
	metric, values, err := s.parser.ParseSeriesDesc(series)
	require.NoError(t, err)
	for i, v := range values {
		if !v.Omitted {
			s.now = s.start.Add(time.Duration(i) * interval)
			s.add(metric, v.Value)
		}
	}
}

// recordAlerts stores the series ALERTS of the alerts that have fired so far.
func (s *server) recordAlerts(t *testing.T) {
	t.Helper()
	for _, rule := range rules(t, s) {
		for _, one := range s.firing(t, rule) {
			one.Metric = labels.NewBuilder(one.Metric).
				Set(model.MetricNameLabel, "ALERTS").Set("alertname", rule.Alert).Set("alertstate", "firing").Labels()
			// Without this, an alert that has ended would be visible for five more minutes.
			end := one.Floats[len(one.Floats)-1]
			end.T, end.F = end.T+scrapeInterval.Milliseconds(), stale
			one.Floats = append(one.Floats, end)
			s.series[one.Metric.String()] = &one
		}
	}
}

func (s *server) requireAnswer(t *testing.T, q promtoolQuery) {
	t.Helper()
	want, got := map[string]float64{}, map[string]float64{}
	for _, sample := range q.Samples {
		metric, err := s.parser.ParseMetric(sample.Labels)
		require.NoError(t, err)
		want[metric.String()] = sample.Value
	}
	for _, one := range s.query(t, q.Expr) {
		if last := one.Floats[len(one.Floats)-1]; last.T == s.now.UnixMilli() {
			got[one.Metric.String()] = last.F
		}
	}
	require.Equal(t, want, got, "%s at %v", q.Expr, q.At)
}
