package discovery

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/plan"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/status"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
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
	catchUps     catchUpWatch
	settledAt    time.Duration   // when the situation was last settled
	timeout      raft.Timeout    // of one round
	lastRemoval  plan.Step       // gives the log the reason, once the member is gone
	failing      *status.WaitLog // runs while steps fail
}

// planLoop changes the members whenever this instance's replica leads.
func (in *Instance) planLoop() {
	var l *leadership
	for interval := in.times.Unit; in.Sleep(interval, in.replan); {
		in.mu.Lock()
		h := in.hosted
		own := in.state.ReplicaState(in.now())
		isRunning := own != nil && own.Ready && own.Quorum
		switch {
		case !isRunning || own.Leader != own.ID:
			l = nil
		case l == nil || l.hosted != h:
			l = &leadership{in: in, hosted: h, replica: h.node, since: in.Uptime(), settledAt: in.Uptime()}
			l.failing = status.NewWaitLog(in.Env, &in.times, slog.LevelInfo)
			l.catchUps = catchUpWatch{patience: in.times.Stuck}
		}
		in.mu.Unlock()
		interval = in.times.Unit
		if l != nil {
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
	attempt := l.timeout.Begin(in.times.Patience)
	start := in.Uptime()
	ctx, cancel := in.Clock.WithTimeout(l.hosted.ctx, attempt.TimeLimit+in.Scheduling.Slack(raft.GoroutineWakeupsPerHandshake))
	defer cancel()
	memberships, err := l.announceMembers(ctx)
	if err != nil || l.replica.RaftState().Leader != l.hosted.ID { // it may just have handed over the leadership
		return in.times.Round
	}
	s, ok := l.situation(memberships, l.replica.Voters())
	if !ok {
		return in.times.Unit
	}
	in.announceRoles(l.hosted, s.Roles())
	for _, step := range s.Steps() {
		err = l.take(ctx, step)
		attempt.End(in.Uptime()-start, err == nil)
		if err == nil {
			l.failing.Reset()
			l.replica.Roster().ForgetRemoved(memberships)
			return in.times.MinPause
		}
		l.logFailure(step, err)
	}
	l.cancelInterruptedInvitations(ctx, memberships) // also after a failed step, since their records can block an invitation
	if err != nil {
		return in.times.Round
	}
	l.failing.Reset()
	switch {
	case s.Members.Has(func(m plan.InstanceInfo) bool { return !m.CaughtUp || m.Leaving || m.Retiring }):
		return in.times.HandoverPoll
	case s.IsUnsettled() || len(s.Staying()) < len(s.Members):
		return in.times.Round
	}
	return in.times.Unit
}

// announceMembers reads the members of all groups, and puts them into this instance's reports.
func (l *leadership) announceMembers(ctx context.Context) ([]raft.Membership, error) {
	memberships, err := l.replica.Roster().Memberships(ctx)
	if err != nil {
		return nil, err
	}
	c := &report.Cluster{ID: l.hosted.Cluster.ID, Start: l.hosted.Cluster.Start}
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
	if err := l.in.setMembers(c, l.logVoterChanges); err != nil {
		return nil, err
	}
	return memberships, nil
}

// take carries out a step.
func (l *leadership) take(ctx context.Context, s plan.Step) error {
	in := l.in
	switch s.Kind {
	case plan.StepRemove:
		in.Log.Debug("removing a member", "replica", s.ID, "address", s.Address, "instance", in.names.Of(s.Address), "why", s.Reason)
		l.lastRemoval = s
		return l.replica.Roster().RemoveReplica(ctx, s.ID)
	case plan.StepInvite:
		return l.invite(ctx, s.Address)
	case plan.StepPromote:
		_, err := in.contacts.call(ctx, s.Address, exchange.Message{Promote: s.ID})
		l.promotedAt[s.ID] = cmp.Or(l.promotedAt[s.ID], in.Uptime())
		return err
	case plan.StepRetire:
		in.Log.Debug("retiring a voter", "replica", s.ID, "address", s.Address, "instance", in.names.Of(s.Address), "why", s.Reason)
		if s.ID == l.hosted.ID {
			return in.retire(l.hosted.Cluster, s.ID, l.hosted.ID)
		}
		_, err := in.contacts.call(ctx, s.Address, exchange.Message{Retire: s.ID})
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
	switch response, err := l.in.contacts.call(ctx, address, exchange.Message{}); { // its last report may be seconds old
	case err != nil:
		return err
	case !response.Report.Available || !response.Report.Follows(l.hosted.Cluster):
		return errors.New("it is no longer available")
	}
	inv := new(exchange.Invitation)
	_, _ = rand.Read(inv.DiskID[:]) // it never fails
	var err error
	inv.Replica, err = l.replica.Roster().AddUnderNewID(ctx, address, inv.DiskID)
	if err != nil {
		return err
	}
	// This instance must know the member before its replica runs, so that rule 2 of a founding covers the member.
	if _, err := l.announceMembers(ctx); err != nil {
		return err
	}
	_, err = l.in.contacts.call(ctx, address, exchange.Message{Invitation: inv})
	return err
}

// cancelInterruptedInvitations makes the replicas forget the addresses that were announced for IDs which never became
// members. If there are many, it leaves some to later rounds, since a step may have become due.
func (l *leadership) cancelInterruptedInvitations(ctx context.Context, memberships []raft.Membership) {
	in := l.in
	roster := l.replica.Roster()
	start := in.Uptime()
	for _, id := range roster.NeverAdded(memberships) {
		err := roster.RemoveNeverAdded(ctx, id)
		in.Log.Debug("canceling an interrupted invitation", "replica", id, "err", err)
		if err != nil || in.Uptime()-start >= in.times.Unit {
			return
		}
	}
}
