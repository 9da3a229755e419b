package discovery

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/plan"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// A leadership carries out the plan for the members while the hosted replica leads the first group. Its times are
// uptimes.
type leadership struct {
	in           *Instance
	hosted       *hosted
	replica      Replica
	since        time.Duration
	leavingSince map[uint64]time.Duration // by member
	promotedAt   map[uint64]time.Duration // by non-voter, when its promotion was first tried or found incomplete
	settledAt    time.Duration            // when the situation was last settled
	timeout      raft.Timeout             // of one round
	lastRemoval  plan.Step                // gives the log the reason, once the member is gone
	failing      waitLog                  // runs while steps fail
}

// planLoop changes the members whenever this instance's replica leads.
func (in *Instance) planLoop() {
	var l *leadership
	for interval := in.times.Unit; in.Sleep(interval, in.replan); {
		in.mu.Lock()
		h, state := in.hosted, in.replicaStateLocked()
		switch {
		case state == nil || !state.Ready || !state.Quorum || state.Leader != state.ID:
			l = nil
		case l == nil || l.hosted != h:
			l = &leadership{in: in, hosted: h, replica: h.replica, since: in.Uptime(), settledAt: in.Uptime()}
		}
		in.mu.Unlock()
		if interval = in.times.Unit; l != nil {
			interval = l.round()
		}
		if interval == in.times.Unit { // nothing is in progress
			interval = in.schedule.Until(interval)
		}
	}
}

// round reads and announces the members, takes one step if any is due, and returns the time until the next round.
func (l *leadership) round() time.Duration {
	in := l.in
	attempt, start := l.timeout.Begin(in.times.Patience), in.Uptime()
	ctx, cancel := in.Clock.WithTimeout(l.hosted.ctx, attempt.TimeLimit+in.Scheduling.Slack(raft.GoroutineWakeupsPerHandshake))
	defer cancel()
	memberships, err := l.announceMembers(ctx)
	if err != nil || l.replica.RaftState().Leader != l.hosted.id { // it may just have handed over the leadership
		return in.times.Round
	}
	s, ok := l.situation(memberships, l.replica.Voters())
	if !ok {
		return in.times.Unit
	}
	l.announceRoles(s.Roles())
	for _, step := range s.Steps() {
		err = l.take(ctx, step)
		if attempt.End(in.Uptime()-start, err == nil); err == nil {
			l.failing.reset()
			l.replica.Roster().ForgetRemoved(memberships)
			return in.times.MinPause
		}
		l.logFailure(step, err)
	}
	if err != nil {
		return in.times.Round
	}
	l.failing.reset()
	switch {
	case s.Members.Has(func(m plan.InstanceInfo) bool { return !m.CaughtUp || m.Leaving || m.Retiring }):
		return in.times.HandoverPoll
	case s.IsUnsettled() || len(s.Staying()) < len(s.Members):
		return in.times.Round
	}
	return in.times.Unit
}

// announceRoles puts r into this instance's reports, and sends one to the members if r is news.
func (l *leadership) announceRoles(r *report.Roles) {
	in := l.in
	in.mu.Lock()
	defer in.mu.Unlock()
	if !r.Equal(l.hosted.state.Roles) {
		l.hosted.state.Roles = r
		l.hosted.setNewcomersLocked(r.Newcomers)
		proc.Signal(in.wake)
	}
}

// announceMembers reads the members of all groups, and puts them into this instance's reports.
func (l *leadership) announceMembers(ctx context.Context) ([]raft.Membership, error) {
	memberships, err := l.replica.Roster().Memberships(ctx)
	if err != nil {
		return nil, err
	}
	c := &report.Cluster{ID: l.hosted.cluster.ID, Start: l.hosted.cluster.Start}
	for _, m := range memberships {
		c.Version += m.ConfigChangeID
		for _, x := range m.Members {
			if !c.HasMember(x.ID) {
				voting := !slices.ContainsFunc(memberships, func(other raft.Membership) bool { return !other.IsVoter(x.ID) })
				c.Members = append(c.Members, report.Member{ID: x.ID, Address: x.Address, Voting: voting})
			}
		}
	}
	slices.SortFunc(c.Members, func(a, b report.Member) int { return cmp.Compare(a.ID, b.ID) })
	in := l.in
	in.mu.Lock()
	defer in.mu.Unlock()
	known := in.following.cluster
	if !c.Is(known) {
		return nil, errAbandoned
	}
	for i, m := range c.Members { // gossip may not have brought the address of a new member yet
		if j := slices.IndexFunc(known.Members, func(other report.Member) bool { return other.ID == m.ID }); m.Address == "" && j >= 0 {
			c.Members[i].Address = known.Members[j].Address
		}
	}
	if c.Version > known.Version || c.Version == known.Version && !slices.Equal(c.Members, known.Members) {
		l.logVoterChanges(known, c)
		in.setClusterLocked(c)
	}
	return memberships, nil
}

// situation collects what the leader knows of the members and of the other instances. It returns false if the instance
// has abandoned the cluster.
func (l *leadership) situation(memberships []raft.Membership, health []locktype.ReplicaHealth) (plan.Situation, bool) {
	in := l.in
	in.mu.Lock()
	defer in.mu.Unlock()
	c, s := in.following.cluster, plan.Situation{Self: l.hosted.id}
	if !c.Is(l.hosted.cluster) {
		return s, false
	}
	leavingSince, promotedAt := make(map[uint64]time.Duration), make(map[uint64]time.Duration)
	for _, m := range c.Members {
		info := l.describeLocked(m, health)
		info.Ended = info.Ended || slices.ContainsFunc(memberships, func(group raft.Membership) bool { return group.Removed[m.ID] })
		if info.Leaving {
			leavingSince[m.ID] = cmp.Or(l.leavingSince[m.ID], in.Uptime())
			info.Overdue = info.Overdue || in.Uptime()-leavingSince[m.ID] > in.times.Patience
		}
		if !m.Voting && (l.promotedAt[m.ID] != 0 || slices.ContainsFunc(memberships, func(group raft.Membership) bool { return group.IsVoter(m.ID) })) {
			promotedAt[m.ID] = cmp.Or(l.promotedAt[m.ID], in.Uptime())
			info.Silent = info.Silent || in.Uptime()-promotedAt[m.ID] > 2*in.silenceLimit() // it would block all later promotions
		}
		s.Members = append(s.Members, info)
	}
	l.leavingSince, l.promotedAt, s.HighestID = leavingSince, promotedAt, c.Members[len(c.Members)-1].ID
	for id := range memberships[0].Removed {
		s.HighestID = max(s.HighestID, id)
	}
	level, own := in.observed.level(), in.reportLocked()
	isFollowable := mayFollow(own, in.list, true /* listsUs */) // by an instance with the same list
	listsDiffer := false
	for _, address := range in.list.Addresses {
		switch r, contact := in.reportFromLocked(address), in.contacts[address]; {
		case slices.ContainsFunc(c.Members, func(m report.Member) bool { return m.Address == address }):
		case r == nil:
			s.Unasked = s.Unasked || contact == nil || contact.err == nil
		case r.Available && r.Level >= level && r.Groups == in.cfg.Engine.Groups && (r.Follows(c) || r.Cluster == nil && r.List == own.List && isFollowable):
			s.Candidates = append(s.Candidates, in.describeInstanceLocked(address))
		case r.Available && r.Cluster == nil && r.List != own.List: // it adopts a single member only from the same list
			listsDiffer = true
		case r.Follows(c) && r.Replica != nil && !r.Leaving: // its removed replica is stopping, which a stalled disk can prevent
			// A new leader may never have heard that it ran.
			s.Unasked = s.Unasked || contact != nil && in.Uptime()-max(contact.runningAt, l.since) < 2*in.silenceLimit()
		}
	}
	// New instances report only to the leader, so a follower does not notice that its list is behind.
	s.StaleList = in.list.Err == nil && (in.list.MayBeBehind || in.list.AskedAt < l.since || listsDiffer || in.hasUnlistedCandidateLocked())
	if s.Classify(); !s.IsUnsettled() {
		l.settledAt = in.Uptime()
	}
	s.RecentVoters = in.following.recentVoters(in.Uptime())
	s.Overdue = in.Uptime()-l.settledAt > in.times.Patience
	return s, true
}

// hasUnlistedCandidateLocked reports whether an available instance lists this one, but no answer has named it yet. Behind
// a cache, even an answer that was requested after its report can lack it.
func (in *Instance) hasUnlistedCandidateLocked() bool {
	return in.findReportLocked(func(r *report.Report) bool {
		isUnlisted := in.contacts[r.Address].listsUs && !in.list.WasNamed(r.Address)
		return isUnlisted && r.Available && (r.Cluster == nil || r.Follows(in.following.cluster))
	}) != nil
}

// describeInstanceLocked describes the instance at address by its latest report, however old that is.
func (in *Instance) describeInstanceLocked(address string) plan.InstanceInfo {
	info, r := plan.InstanceInfo{Address: address}, in.reportFromLocked(address)
	if c := in.contacts[address]; c != nil && c.report != nil {
		r, info.ReportAge = c.report, in.Uptime()-c.heardAt
	}
	if r != nil {
		info.Zone, info.Machine, info.Age, info.NeedsVote = r.Zone, r.Machine, max(r.Age, r.Uptime), r.NeedsVote()
		info.Crashes = r.Crashes
	}
	return info
}

// uptimeOfLocked returns the present uptime of the instance that sent r, its latest report.
func (in *Instance) uptimeOfLocked(r *report.Report) time.Duration {
	if c := in.contacts[r.Address]; c != nil {
		return r.Uptime + in.Uptime() - c.heardAt
	}
	return r.Uptime
}

// describeLocked assesses a member from its instance's report and, for a voter, from its Raft messages. A new leader
// may not have heard from a healthy member yet, so silence counts only from the start of the leadership.
func (l *leadership) describeLocked(m report.Member, health []locktype.ReplicaHealth) plan.InstanceInfo {
	in := l.in
	info := in.describeInstanceLocked(m.Address)
	info.ID, info.Voting, info.CaughtUp = m.ID, m.Voting, m.Voting
	r := in.reportFromLocked(m.Address)
	isHosted := r != nil && r.Hosts(in.following.cluster, m.ID)
	hasLost := r != nil && !isHosted && !r.Resuming
	if isHosted {
		info.Leaving = r.Leaving
		info.Overdue = r.Leaving && r.Hurried
		info.CaughtUp, info.Retiring, info.Drained = info.CaughtUp || r.Running(), r.Replica.Retiring, r.Replica.Drained
	}
	silence := in.Uptime() - l.since
	switch i := slices.IndexFunc(health, func(h locktype.ReplicaHealth) bool { return h.ID == m.ID }); {
	case m.ID == l.hosted.id:
		return info
	case i < 0: // a non-voter
		if c := in.contacts[m.Address]; c != nil && c.heardAt >= l.since { // an earlier report may predate the invitation
			silence, info.Ended = in.Uptime()-c.heardAt, hasLost
			if isHosted && r.Replica.Ready { // its instance may answer while its disk is stalled
				silence = in.Uptime() - max(c.runningAt, l.since)
			}
		}
	default:
		if last := health[i].LastContact; !last.IsZero() {
			silence = min(silence, in.Clock.Since(last))
		}
		info.Suspect = silence >= in.ElectionTimeout || !isHosted
		info.Ended = silence >= in.ElectionTimeout && (hasLost || r == nil && !in.list.Has(m.Address))
	}
	info.Silent = silence >= in.silenceLimit()
	return info
}

// take carries out a step.
func (l *leadership) take(ctx context.Context, s plan.Step) error {
	in := l.in
	switch s.Kind {
	case plan.StepRemove:
		in.Log.Debug("removing a member", "replica", s.ID, "address", s.Address, "instance", in.nameOf(s.Address), "why", s.Reason)
		l.lastRemoval = s
		return l.replica.Roster().RemoveReplica(ctx, s.ID)
	case plan.StepInvite:
		return l.invite(ctx, s.Address)
	case plan.StepPromote:
		_, err := in.call(ctx, s.Address, report.Message{Promote: s.ID})
		l.promotedAt[s.ID] = cmp.Or(l.promotedAt[s.ID], in.Uptime())
		return err
	case plan.StepRetire:
		in.Log.Debug("retiring a voter", "replica", s.ID, "address", s.Address, "instance", in.nameOf(s.Address), "why", s.Reason)
		if s.ID == l.hosted.id {
			in.retire(l.hosted.cluster, s.ID)
			return nil
		}
		_, err := in.call(ctx, s.Address, report.Message{Retire: s.ID})
		return err
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	l.hosted.isLast = true
	return nil
}

// invite adds a member for the instance at address, and asks that instance to host it. If it does not, the next plan
// removes the member.
func (l *leadership) invite(ctx context.Context, address string) error {
	switch response, err := l.in.call(ctx, address, report.Message{}); { // its last report may be seconds old
	case err != nil:
		return err
	case !response.Report.Available || !response.Report.Follows(l.hosted.cluster):
		return errors.New("it is no longer available")
	}
	inv := new(report.Invitation)
	_, _ = rand.Read(inv.DiskID[:]) // it never fails
	var err error
	if inv.Replica, err = l.replica.Roster().AddUnderNewID(ctx, address, inv.DiskID); err != nil {
		return err
	}
	if _, err := l.announceMembers(ctx); err != nil {
		return err
	}
	_, err = l.in.call(ctx, address, report.Message{Invitation: inv})
	return err
}
