package state

import (
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

func TestOvertakenMessageIsDropped(t *testing.T) {
	s := inPhase(Searching)
	hear := func(process string, seq uint64) bool {
		return s.Hear(now, &Message{Report: &report.Report{Address: addr(2), Instance: process, Seq: seq}})
	}
	require.True(t, hear("first", 2))
	require.True(t, hear("first", 4))
	require.False(t, hear("first", 3))
	require.EqualValues(t, 4, s.ReportFrom(now, addr(2)).Seq)
	require.True(t, hear("second", 1))
}

func TestHasLeader(t *testing.T) {
	leaderHasNoQuorum := func(s *State) {
		r := voterReport(own, 2)
		s.Hear(now, &Message{Report: r})
		s.Learn(now, r)
	}
	failedAt := func(at time.Duration) func(*State) {
		return func(s *State) { *s.PeerAt(addr(2)) = Peer{Err: io.EOF, FailedAt: at} }
	}
	for _, tt := range []struct {
		name  string
		event func(s *State) // after a report of the leader at host 2
		want  bool
	}{
		{"a follower has no quorum", func(s *State) { s.Learn(now, voterReport(own, 1)) }, true},
		{"an earlier exchange has failed", failedAt(now.Uptime - 1), true},
		{"a later exchange has failed", failedAt(now.Uptime), false},
		{"the leader has no quorum", leaderHasNoQuorum, false},
		{"a follower has not noticed that yet", func(s *State) {
			leaderHasNoQuorum(s)
			follower := leaderReport(own, 2)
			follower.Address = addr(3)
			s.Learn(now, follower)
		}, false},
		{"its own replica has led, and has ended", func(s *State) {
			s.Learn(now, leaderReport(own, 1))
			s.EndReplica(s.Replica())
		}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := inPhase(Established)
			tt.event(s)
			require.Equal(t, tt.want, s.HasLeader(now))

			late := Time{Uptime: now.Uptime + times.ReportDue + 1}
			require.False(t, s.HasLeader(late))
			late.ReadSlack = time.Millisecond
			require.Equal(t, tt.want, s.HasLeader(late), "an overloaded machine waits longer")
		})
	}
}
