package state

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
)

// following is an instance's relation to the cluster that it follows. It begins anew with each generation.
type following struct {
	cluster *report.Cluster
	since   time.Duration
	leader  string
	adopted bool // the cluster was founded without the instance
	shared  bool

	hadVotersAt [limits.MaxVoters + 1]time.Duration // by their number, when it last had that many; any instance may lead next
}

// Cluster returns the cluster that the instance follows. It is nil in the phases Searching and Resuming.
func (s *State) Cluster() *report.Cluster { return s.following.cluster }

// FollowedSince returns when the instance began to follow its cluster, or gave up its last cluster.
func (s *State) FollowedSince() time.Duration { return s.following.since }

// WasShared reports whether another instance has followed the cluster too. Only the log depends on it.
func (s *State) WasShared() bool { return s.following.shared }

// Replaced returns the ID of a cluster that must end, or "". See report.Report.
func (s *State) Replaced() string { return s.replaced }

// Foundings returns how many of the clusters that the instance has proposed or accepted have run.
func (s *State) Foundings() uint64 { return s.foundings }

// QuorumAt returns when a replica last reported a quorum, in this cluster or in an earlier cluster.
func (s *State) QuorumAt() time.Duration { return s.quorumAt }

// Quiet returns for how long the cluster has had its chance to report a quorum, and has not.
func (s *State) Quiet(now Time) time.Duration { return now.Uptime - max(s.quorumAt, s.following.since) }

// RecentVoters returns the highest number of voters that the cluster has had within timing.ProvenAge.
func (s *State) RecentVoters(now Time) int {
	most := len(s.Cluster().Voters())
	for voters, at := range s.following.hadVotersAt {
		if at != 0 && now.Uptime-at < timing.ProvenAge {
			most = max(most, voters)
		}
	}
	return most
}

// Leader returns the address of the last known leader, or "".
func (s *State) Leader() string { return s.following.leader }

// IsLeader reports whether this instance is the last known leader.
func (s *State) IsLeader() bool { return s.Leader() != "" && s.Leader() == s.address }

// HasLeader reports whether the instance is in contact with a leader, through its replica or through reports.
func (s *State) HasLeader(now Time) bool {
	if s.Leader() == "" {
		return false
	}
	isReportLate := now.Uptime-s.quorumAt > s.Times.ReportDue+now.ReadSlack
	p := s.Peers[s.Leader()]
	hasFailedSince := p != nil && p.Err != nil && p.FailedAt >= s.quorumAt
	return !isReportLate && !hasFailedSince
}

// deniesQuorum reports whether the leader that r names has itself reported that it has no quorum. Its followers
// notice that later, and believing each in turn would start a round of exchanges for every report.
func (s *State) deniesQuorum(now Time, leader string, r *report.Report) bool {
	switch leader {
	case r.Address:
		return false
	case s.address:
		own := s.ReplicaState(now)
		return own == nil || !own.Quorum
	}
	p := s.Peers[leader]
	hasJustReported := p != nil && p.Report != nil && now.Uptime-p.HeardAt < s.Times.Response
	return hasJustReported && !p.Report.HasQuorum()
}
