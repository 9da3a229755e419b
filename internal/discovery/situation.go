package discovery

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/plan"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/locktype"
)

// situation collects what the leader knows of the members and of the other instances. It returns false if the instance
// has abandoned the cluster.
func (l *leadership) situation(memberships []raft.Membership, health []locktype.ReplicaHealth) (plan.Situation, bool) {
	in := l.in
	in.mu.Lock()
	defer in.mu.Unlock()
	s := plan.Situation{Self: l.hosted.ID}
	if !in.state.Cluster().Is(l.hosted.Cluster) {
		return s, false
	}
	l.addMembersLocked(&s, memberships, health)
	l.addCandidatesLocked(&s)
	s.Classify()
	if !s.IsUnsettled() {
		l.settledAt = in.Uptime()
	}
	s.RecentVoters = in.state.RecentVoters(in.now())
	s.Overdue = in.Uptime()-l.settledAt > in.times.Patience
	return s, true
}

// addMembersLocked describes the members in s, and notes since when they have been leaving or awaiting their promotion.
func (l *leadership) addMembersLocked(s *plan.Situation, memberships []raft.Membership, health []locktype.ReplicaHealth) {
	in := l.in
	now := in.Uptime()
	members := in.state.Cluster().Members
	leavingSince := make(map[uint64]time.Duration)
	promotedAt := make(map[uint64]time.Duration)
	for _, m := range members {
		info := l.describeLocked(m, health)
		isRemovedSomewhere := slices.ContainsFunc(memberships, func(group raft.Membership) bool { return group.Removed[m.ID] })
		if isRemovedSomewhere {
			info.Ended = true
		}
		if info.Leaving {
			leavingSince[m.ID] = cmp.Or(l.leavingSince[m.ID], now)
			if now-leavingSince[m.ID] > in.times.Patience {
				info.Overdue = true
			}
		}
		votesSomewhere := slices.ContainsFunc(memberships, func(group raft.Membership) bool { return group.IsVoter(m.ID) })
		promotionHasBegun := l.promotedAt[m.ID] != 0 || votesSomewhere
		if !m.Voting && promotionHasBegun {
			promotedAt[m.ID] = cmp.Or(l.promotedAt[m.ID], now)
			if now-promotedAt[m.ID] > 2*in.silenceLimit() { // it would block all later promotions
				info.Silent = true
			}
		}
		if !m.Voting && l.isStuckLocked(m) {
			info.Silent = true
		}
		s.Members = append(s.Members, info)
	}
	l.catchUps.forgetFormer(in.state.Cluster(), in.state.List.Has)
	l.leavingSince = leavingSince
	l.promotedAt = promotedAt

	s.HighestID = members[len(members)-1].ID
	for id := range memberships[0].Removed {
		s.HighestID = max(s.HighestID, id)
	}
}

// isStuckLocked reports whether a non-voter is not ready, and has stopped catching up.
func (l *leadership) isStuckLocked(m report.Member) bool {
	in := l.in
	var replica *report.ReplicaState
	if r := in.reportFromLocked(m.Address); r != nil && r.Hosts(in.state.Cluster(), m.ID) {
		replica = r.Replica
	}
	isStuck, isNews := l.catchUps.observe(in.Uptime(), m, replica)
	if isNews {
		in.Log.Warn("a new replica does not catch up: removing it, so that its instance can join again",
			"replica", m.ID, "address", m.Address, "instance", in.names.Of(m.Address))
	}
	return isStuck
}

// addCandidatesLocked describes in s the instances that could host a replica, and whether there may be more in a moment.
func (l *leadership) addCandidatesLocked(s *plan.Situation) {
	in := l.in
	c := in.state.Cluster()
	own := in.reportLocked()
	isFollowable := rules.MayFollow(own, in.state.List, true /* listsUs */) // by an instance with the same list
	listsDiffer := false
	for _, address := range in.state.List.Addresses {
		isMember := slices.ContainsFunc(c.Members, func(m report.Member) bool { return m.Address == address })
		if isMember {
			continue
		}
		p := in.state.Peers[address]
		r := in.reportFromLocked(address)
		if r == nil {
			if p == nil || p.Err == nil {
				s.Unasked = true
			}
			continue
		}
		canHost := r.Available && r.Level >= in.state.Observed.Level() && r.Groups == in.cfg.Engine.Groups
		wouldFollow := r.Cluster == nil && r.List == own.List && isFollowable
		needsSameList := r.Available && r.Cluster == nil && r.List != own.List // it adopts a single member only from the same list
		stopsRemovedReplica := r.Follows(c) && r.Replica != nil && !r.Leaving
		switch {
		case canHost && (r.Follows(c) || wouldFollow):
			s.Candidates = append(s.Candidates, l.describeInstanceLocked(address))
		case needsSameList:
			listsDiffer = true
		case stopsRemovedReplica && p != nil:
			// A new leader may never have heard that the replica ran.
			stoppingFor := in.Uptime() - max(p.RunningAt, l.since)
			if stoppingFor < 2*in.silenceLimit() { // a stalled disk can keep it from stopping
				s.Unasked = true
			}
		}
	}
	// New instances report only to the leader, so a follower does not notice that its list is behind. A new leader
	// relies on the former leader's word until those instances have found it.
	isNewLeader := in.Uptime()-l.since < in.times.Notice
	expectsUnlisted := isNewLeader && l.hosted.toldOfUnlisted
	s.HasUnlisted = expectsUnlisted || hasUnlistedCandidate(in.state, in.now())
	wasReadAsFollower := in.state.List.AskedAt < l.since
	mayBeBehind := in.state.List.MayBeBehind || wasReadAsFollower || listsDiffer || s.HasUnlisted
	s.StaleList = in.state.List.Err == nil && mayBeBehind
}

// hasUnlistedCandidate reports whether an available instance may be newer than the list. Behind a cache, even an answer
// that was requested after its report can lack it. Behind several caches, such an answer can follow one that named it.
//
// The leader waits for such an instance, but does not invite it. The list may have dropped the instance by mistake, and
// other instances could then bootstrap a second cluster beside it.
func hasUnlistedCandidate(s *state.State, now state.Time) bool {
	return s.FindReport(now, func(r *report.Report) bool {
		if s.List.Has(r.Address) || !r.Available {
			return false
		}
		sender := s.Peers[r.Address]
		listedAt := sender.HeardAt - r.ListedFor
		mayBeNewer := !s.List.WasNamed(r.Address) || !s.List.IsFromAfter(listedAt)
		wouldFollow := r.Cluster == nil && sender.ListsUs
		return mayBeNewer && (r.Follows(s.Cluster()) || wouldFollow)
	}) != nil
}

// describeInstanceLocked describes the instance at address by its latest report, however old that is.
func (l *leadership) describeInstanceLocked(address string) plan.InstanceInfo {
	in := l.in
	info := plan.InstanceInfo{Address: address}
	r := in.reportFromLocked(address)
	if p := in.state.Peers[address]; p != nil && p.Report != nil {
		r = p.Report
		info.ReportAge = in.Uptime() - p.HeardAt
	}
	if r != nil {
		info.Zone = r.Zone
		info.Machine = r.Machine
		info.Age = max(r.Age, r.Uptime)
		info.Crashes = r.Crashes
		info.InCrashLoop = r.InCrashLoop
	}
	return info
}

// describeLocked assesses a member from its instance's report and, for a voter, from its Raft messages. A new leader
// may not have heard from a healthy member yet, so silence counts only from the start of the leadership.
func (l *leadership) describeLocked(m report.Member, health []locktype.ReplicaHealth) plan.InstanceInfo {
	in := l.in
	info := l.describeInstanceLocked(m.Address)
	info.ID = m.ID
	info.Voting = m.Voting
	info.CaughtUp = m.Voting
	r := in.reportFromLocked(m.Address)
	isHosted := r != nil && r.Hosts(in.state.Cluster(), m.ID)
	hasLost := r != nil && !isHosted && !r.Resuming
	if isHosted {
		info.Leaving = r.Leaving
		info.Overdue = r.Leaving && r.Hurried
		info.CaughtUp = info.CaughtUp || r.Running()
		info.Retiring = r.Replica.Retiring
		info.Drained = r.Replica.Drained
		info.Outdated = r.Replica.Leader != l.hosted.ID
	}
	silence := in.Uptime() - l.since
	switch i := slices.IndexFunc(health, func(h locktype.ReplicaHealth) bool { return h.ID == m.ID }); {
	case m.ID == l.hosted.ID:
		return info
	case i < 0: // a non-voter
		if p := in.state.Peers[m.Address]; p != nil && p.HeardAt >= l.since { // an earlier report may predate the invitation
			silence = in.Uptime() - p.HeardAt
			info.Ended = hasLost
			if isHosted && r.Replica.Ready { // its instance may answer while its disk is stalled
				silence = in.Uptime() - max(p.RunningAt, l.since)
			}
		}
	default:
		last := health[i].LastContact
		info.Late = in.Clock.Since(last) >= in.ElectionTimeout // even for a new leader, since it only delays a removal
		if !last.IsZero() {
			silence = min(silence, in.Clock.Since(last))
		}
		info.Suspect = silence >= in.ElectionTimeout || !isHosted
		hasLeftList := r == nil && !in.state.List.Has(m.Address)
		info.Ended = silence >= in.ElectionTimeout && (hasLost || hasLeftList)
	}
	info.Silent = silence >= in.silenceLimit()
	return info
}
