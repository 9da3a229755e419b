package rules

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

func TestJudge(t *testing.T) {
	const stuck = 30 * time.Second
	for _, tt := range []struct {
		name   string
		change func(a, b *report.Report) // of two of three voters
		want   string
	}{
		{"a quorum answers", func(a, b *report.Report) {}, "2 of 3 voters respond"},
		{"a quorum is starting", func(a, b *report.Report) { a.Replica.Voters, b.Replica.Voters = nil, nil }, "2 of 3 voters respond"},
		{"one voter has had its time", func(a, b *report.Report) { a.Quiet, b.Quiet = stuck, stuck-1 }, "2 of 3 voters respond"},
		{"all voters have had their time", func(a, b *report.Report) { a.Quiet, b.Quiet = stuck, stuck }, ""},
		{"a minority answers", func(a, b *report.Report) { b.Replica = nil }, ""},
		{"half answer", func(a, b *report.Report) { a.Replica.Voters[4], b.Replica.Voters[4] = addr(4), addr(4) }, ""},
		{"voters of two clusters", func(a, b *report.Report) { b.Cluster = clusterOf(2, 1, 1, 2, 3) }, ""},
		{"the founder objects", func(a, b *report.Report) { a.Obstacle = "no" }, addr(1) + ": no"},
		{"reports_are_judged", func(a, b *report.Report) { b.Obstacle = "no" }, addr(2) + ": no"},
		{"lists_agree", func(a, b *report.Report) { b.List = "another of the same size" }, "discovery lists differ"},
		{"groups differ", func(a, b *report.Report) { b.Groups = 2 }, "Options.Groups"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := clusterOf(1, 1, 1, 2, 3)
			a, b := voterReport(c, 1), voterReport(c, 2)
			tt.change(a, b)
			got := newInstance().explainer().Founding(judge([]*report.Report{a, b}, stuck))
			require.Contains(t, got, tt.want)
			require.Equal(t, tt.want == "", got == "", got)
		})
	}
}
