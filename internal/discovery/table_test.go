package discovery

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

func TestRowOfAVoterThatReportsNoReplica(t *testing.T) {
	before, present := clusterOf(1, 1, 1), clusterOf(1, 2, 1, 3)
	for _, c := range []struct {
		name    string
		follows *report.Cluster
		replica uint64
	}{
		{"the report is from before its invitation", before, 3},
		{"it has restarted", nil, 0},
		{"it has restarted, and has found the cluster", present, 0},
	} {
		runInBubble(t, c.name, func(t *testing.T, f *fixture) {
			in := f.open(2)
			in.follow(leaderReport(present, 1))
			in.hear(&report.Report{Address: addr(3), Groups: 1, Cluster: c.follows})
			want := exchange.Row{Address: addr(3), Answers: true, Replica: c.replica, Voting: c.replica != 0}
			require.Contains(t, in.knownRows(), want)
		})
	}
}
