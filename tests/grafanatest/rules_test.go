package grafanatest

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/require"
)

// readRules returns the alert rules and the recording rules, as Prometheus reads them: it also runs their templates.
func readRules(t *testing.T, s *server) (all []rulefmt.Rule) {
	t.Helper()
	file, errs := rulefmt.ParseFile("../../metrics/alerts.yaml", false, model.UTF8Validation, s.parser, slog.New(slog.DiscardHandler))
	require.Empty(t, errs)
	for _, group := range file.Groups {
		all = append(all, group.Rules...)
	}
	return all
}

// rules returns the alert rules.
func rules(t *testing.T, s *server) []rulefmt.Rule {
	t.Helper()
	return slices.DeleteFunc(readRules(t, s), func(r rulefmt.Rule) bool { return r.Alert == "" })
}

// record stores the results of the recording rules for all scrapes so far.
func (s *server) record(t *testing.T) {
	t.Helper()
	for _, rule := range readRules(t, s) {
		if rule.Record == "" {
			continue
		}
		for _, one := range s.query(t, rule.Expr) {
			one.Metric = labels.NewBuilder(one.Metric).Set(model.MetricNameLabel, rule.Record).Labels()
			s.series[one.Metric.String()] = &one
		}
	}
}

// Prometheus computes every step of a subquery at every evaluation. With thousands of jobs, hundreds of steps take minutes.
func TestSubqueriesHaveFewSteps(t *testing.T) {
	const maxSteps = 20
	s := newServer(t)
	for _, rule := range readRules(t, s) {
		expr, err := s.parser.ParseExpr(rule.Expr)
		require.NoError(t, err)
		parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
			if subquery, ok := node.(*parser.SubqueryExpr); ok {
				require.LessOrEqual(t, subquery.Range, maxSteps*subquery.Step, "use a recording rule for %s", subquery)
			}
			return nil
		})
	}
}
