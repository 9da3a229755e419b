package rules

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
)

// A Yield is what an instance does about its own cluster after another instance's report.
type Yield int

const (
	KeepCluster     Yield = iota
	AbandonReplaced       // another cluster has replaced it
	AbandonUnlisted       // the list names another running cluster in its place
	GiveUpFounding        // it has not run yet, and must not run beside a rival
)

// DecideYield tells whether r, the latest report of another instance, shows that this instance's cluster must not run.
func DecideYield(s *state.State, now state.Time, r *report.Report) Yield {
	own := s.Cluster()
	switch {
	case own == nil:
	case r.Replaced == own.ID:
		return AbandonReplaced
	case isStartingCluster(s):
		followerSeesRival := r.Follows(own) && r.Rival != ""
		hostsLaterCluster := r.HasQuorum() && r.Cluster.NewerThan(own) // its grace period may end at about the same time
		isRival := (ShowsRival(s, r) || hostsLaterCluster) && mayBelong(s, now, r)
		if followerSeesRival || isRival {
			return GiveUpFounding
		}
	case s.IsEstablished():
		ownMayBeListed := MostMembers(own, func(address string) bool { return mayBeListed(s, address) })
		if showsListedRival(s, r) && !ownMayBeListed {
			return AbandonUnlisted
		}
	}
	return KeepCluster
}

// isStartingCluster reports whether this instance is the founder of a cluster that grants no locks yet.
func isStartingCluster(s *state.State) bool {
	hostsFirstReplica := s.Phase() == state.Starting && s.RunsReplica()
	return s.Phase() == state.Proposing || hostsFirstReplica
}

// IsFounderUnlisted reports whether this instance must give up its new cluster because of the latest answer. The
// instances in that answer could bootstrap a cluster without this instance.
func IsFounderUnlisted(s *state.State) bool {
	return isStartingCluster(s) && s.List.HasDropped(s.Address())
}

// MeetsOlderWhileFounding reports whether this instance must give up its new cluster because of an instance of an older
// release. That instance may run a cluster, which this one could neither join nor tell to end.
func MeetsOlderWhileFounding(s *state.State, now state.Time) bool {
	return isStartingCluster(s) && len(s.Older(now)) > 0
}

// ShowsRival reports whether the sender of r is in contact with a running cluster other than this instance's.
func ShowsRival(s *state.State, r *report.Report) bool {
	heardQuorumLately := r.Cluster != nil && r.Cluster.Version > 0 && r.Quiet < s.Times.Settle
	inContact := r.Running() || heardQuorumLately
	return inContact && !r.Follows(s.Cluster())
}

// showsListedRival reports whether the sender of r is in contact with a rival whose members the list names.
func showsListedRival(s *state.State, r *report.Report) bool {
	return ShowsRival(s, r) && isListed(r, s.List)
}

// RecentHost tells whether the sender of r hosts a replica of another cluster, and is so new that a cached answer may
// lack it. The sender may fall silent, and rule 2 does not cover it. So it counts as if it had got a promise when it was listed.
func RecentHost(s *state.State, now state.Time, r *report.Report) (listedAt time.Duration, isRecentHost bool) {
	if !r.FollowsOtherThan(s.Cluster()) || r.Replica == nil {
		return 0, false
	}
	listedAt = now.Uptime - r.ListedFor
	mayBeHidden := !s.List.IsFromAfter(listedAt)
	clusterHasRun := r.Running() || r.Cluster.Version > 0
	return listedAt, mayBeHidden && clusterHasRun && mayBelong(s, now, r)
}

// rivalAddress returns an address at which a rival of this deployment runs, or may run unseen in an older release, while
// this instance's cluster has not run yet. Otherwise it returns "".
func rivalAddress(s *state.State, now state.Time) string {
	if s.Cluster() == nil || s.IsEstablished() {
		return ""
	}
	if older := s.Older(now); len(older) > 0 {
		return older[0]
	}
	showsRival := func(r *report.Report) bool {
		isRecent := s.Peers[r.Address].HeardAt > s.FollowedSince() // an earlier report may show the cluster that has ended since
		return isRecent && ShowsRival(s, r) && mayBelong(s, now, r)
	}
	if r := s.FindReport(now, showsRival); r != nil {
		return r.Address
	}
	return ""
}
