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
		want   outcome
	}{
		{"a quorum answers", func(a, b *report.Report) {}, unmet(VotersHadTime)},
		{"a quorum is starting", func(a, b *report.Report) { a.Replica.Voters, b.Replica.Voters = nil, nil }, unmet(VotersHadTime)},
		{"one voter has had its time", func(a, b *report.Report) { a.Quiet, b.Quiet = stuck, stuck-1 }, unmet(VotersHadTime)},
		{"all voters have had their time", func(a, b *report.Report) { a.Quiet, b.Quiet = stuck, stuck }, permitted},
		{"a minority answers", func(a, b *report.Report) { b.Replica = nil }, permitted},
		{"half answer", func(a, b *report.Report) { a.Replica.Voters[4], b.Replica.Voters[4] = addr(4), addr(4) }, permitted},
		{"voters of two clusters", func(a, b *report.Report) { b.Cluster = clusterOf(2, 1, 1, 2, 3) }, permitted},
		{"the founder objects", func(a, b *report.Report) { a.Obstacle = "no" }, unmet(ReportsAreJudged, 1)},
		{"reports_are_judged", func(a, b *report.Report) { b.Obstacle = "no" }, unmet(ReportsAreJudged, 2)},
		{"lists_agree", func(a, b *report.Report) { b.List = "another of the same size" }, unmet(ListsAgree, 2)},
		{"groups differ", func(a, b *report.Report) { b.Groups = 2 }, unmet(GroupsAgree, 2)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := clusterOf(1, 1, 1, 2, 3)
			a, b := voterReport(c, 1), voterReport(c, 2)
			tt.change(a, b)
			got := judge([]*report.Report{a, b}, stuck)
			require.Equal(t, tt.want, outcomeOf(got))
			if got.Unmet == VotersHadTime {
				require.Equal(t, []int{2, 3}, []int{got.Responding, got.Voters})
			}
		})
	}
}
