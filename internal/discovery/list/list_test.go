package list

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/testing/reporttest"
)

var (
	addr       = reporttest.Addr
	addrs      = reporttest.Addrs
	clusterOf  = reporttest.ClusterOf
	proposedBy = reporttest.ProposedBy
)

// listOf returns the list that results from one answer.
func listOf(askedAt time.Duration, hosts ...int) *List {
	l := New(timing.MaxAnswerAge)
	l.Record(addrs(hosts...), nil, askedAt, 2*time.Second)
	return l
}

func TestListSettles(t *testing.T) {
	const settle = 2 * time.Second
	for _, tt := range []struct {
		name    string
		answers [][]int // one each second; nil is an error
		want    []int
		settled bool
	}{
		{"too short", [][]int{{1}, {1}}, []int{1}, false},
		{"long enough", [][]int{{1}, {1}, {1}}, []int{1}, true},
		{"a change", [][]int{{1}, {1}, {1}, {2}}, []int{2}, false},
		{"a change and back", [][]int{{1}, {2}, {1}, {1}}, []int{1}, false},
		{"an error keeps the addresses", [][]int{{1}, {1}, {1}, nil}, []int{1}, false},
		{"soon after an error", [][]int{{1}, nil, {1}, {1}}, []int{1}, false},
		{"long after an error", [][]int{{1}, nil, {1}, {1}, {1}}, []int{1}, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			l := New(timing.MaxAnswerAge)
			for i, hosts := range tt.answers {
				var err error
				if hosts == nil {
					err = errors.New("no answer")
				}
				l.Record(addrs(hosts...), err, time.Duration(i+1)*time.Second, settle)
			}
			require.Equal(t, addrs(tt.want...), l.Addresses)
			require.Equal(t, tt.settled, l.Settled(settle))
		})
	}
}

// Instances of different releases compare their digests.
func TestListDigestIsStable(t *testing.T) {
	require.Equal(t, "b1228212586f07dee2f0502b", listOf(1, 1, 2).Digest)
}

func TestFailedLookupDropsOnlyALoneLoopbackAddress(t *testing.T) {
	for _, tt := range []struct {
		answer  []string
		dropped bool
	}{
		{addrs(1), false},
		{[]string{"127.0.0.1:7000"}, true},
		{[]string{"127.0.0.1:7000", "127.0.0.1:7001"}, false},
	} {
		l := New(timing.MaxAnswerAge)
		l.Record(tt.answer, nil, time.Second, time.Second)
		require.False(t, l.HasDropped(tt.answer[0]), tt.answer)
		require.True(t, l.HasDropped(addr(2)), tt.answer)
		l.Record(nil, errors.New("no answer"), 2*time.Second, time.Second)
		require.Equal(t, tt.dropped, l.HasDropped(tt.answer[0]), tt.answer)
	}
}
