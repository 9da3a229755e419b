package rules

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/testing/reporttest"
)

var (
	addr         = reporttest.Addr
	addrs        = reporttest.Addrs
	clusterOf    = reporttest.ClusterOf
	voterReport  = reporttest.VoterReport
	leaderReport = reporttest.LeaderReport
)

// listOf returns the list that results from one answer.
func listOf(askedAt time.Duration, hosts ...int) *list.List {
	l := list.New(timing.MaxAnswerAge)
	l.Record(addrs(hosts...), nil, askedAt, 2*time.Second)
	return l
}
