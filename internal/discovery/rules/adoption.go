package rules

import (
	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// An Adoption is what an instance does about the cluster in another instance's report.
type Adoption int

const (
	Ignore           Adoption = iota
	Adopt                     // follow the cluster
	ReportAsReplaced          // tell the cluster to end: its tokens are too low, so stores would refuse its holders
)

// DecideAdoption judges the cluster in r, which is the latest report of another instance.
func DecideAdoption(s *state.State, now state.Time, r *report.Report) Adoption {
	if r.Follows(s.Cluster()) || !r.HasQuorum() || r.Groups != s.Groups {
		return Ignore
	}
	wasReplaced := r.Cluster.ID == s.Replaced()
	keepsOwnCluster := s.Cluster() != nil && !r.Running() // only a cluster that grants locks takes the place of another
	if wasReplaced || keepsOwnCluster {
		return Ignore
	}
	isMerge := s.IsEstablished() && s.Quiet(now) < s.Times.Stuck
	if !listsAllow(s, r, isMerge) {
		return Ignore
	}
	isSurelyOfThisDeployment := isMerge || r.List == s.List.Digest
	switch isLower, isKnown := hasLowerTokens(s, r); {
	case !isKnown:
		return Ignore
	case !isLower:
		return Adopt
	case isSurelyOfThisDeployment:
		return ReportAsReplaced
	}
	return Ignore
}

// DecideInvitation decides whether the instance may host the replica that the sender of r has added. A late invitation
// must not start a replica of a cluster that the instance has left.
func DecideInvitation(s *state.State, r *report.Report, replica uint64) Verdict {
	isFromMember := r.Follows(s.Cluster()) && r.Replica != nil
	if !isFromMember || !s.Cluster().HasMember(replica) {
		return Verdict{Unmet: FollowsInviter}
	}
	return permit()
}

// listsAllow reports whether the lists show that the cluster in r is of this deployment. isMerge tells whether the
// instance's own cluster may still be running.
func listsAllow(s *state.State, r *report.Report, isMerge bool) bool {
	sender := s.Peers[r.Address]
	mayBeCutOff := s.IsEstablished() && MostMembers(s.Cluster(), s.List.Has) // the own cluster may still run at the listed members
	switch {
	case mayBeCutOff && !sender.ListsOurCluster:
		return false
	case isMerge:
		return r.Cluster.NewerThan(s.Cluster()) && mayMerge(s, r)
	}
	return MayFollow(r, s.List, sender.ListsUs)
}

// MayFollow reports whether the cluster in r is of the deployment that l describes. A single address proves nothing
// while a cache may explain that the lists differ.
func MayFollow(r *report.Report, l *list.List, listsUs bool) bool {
	listEachOther := listsUs && l.Has(r.Address)
	if !listEachOther || !isListed(r, l) {
		return false
	}
	hasSameList := r.List == l.Digest
	hasSeveralMembers := len(r.Cluster.Members) > 1
	cachesHaveExpired := l.Settled(timing.MaxAnswerAge)
	return hasSameList || hasSeveralMembers || cachesHaveExpired
}

// mayMerge reports whether the cluster in r and this instance's list each other.
func mayMerge(s *state.State, r *report.Report) bool {
	sender := s.Peers[r.Address]
	listEachOther := sender.ListsUs && sender.ListsOurCluster && isListed(r, s.List)
	if len(s.Cluster().Members) == 1 {
		return listEachOther && MayFollow(r, s.List, sender.ListsUs)
	}
	return listEachOther
}

// hasLowerTokens reports whether the cluster in r may grant tokens below those of another cluster that the instance
// has followed. Only a leader's report tells.
func hasLowerTokens(s *state.State, r *report.Report) (isLower, isKnown bool) {
	knowsOtherToken := !s.Observed.Token.IsZero() && !s.Observed.TokenOf.Is(r.Cluster)
	if s.Join || !knowsOtherToken {
		return false, true
	}
	lowest := r.Replica.Summary.LowestToken()
	highestUsed := s.Observed.Token + wire.TokensPerCachedLock // a lingering hold uses tokens above the counter
	return lowest < highestUsed, !lowest.IsZero()
}
