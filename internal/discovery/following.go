package discovery

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/discovery/plan"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

const replacedCluster = "another cluster has replaced this instance's: giving up its locks"

// following is an instance's relation to the cluster that it follows. Its times are uptimes.
type following struct {
	cluster *report.Cluster // nil while it follows none
	ctx     context.Context // ends when the instance gives the cluster up
	cancel  context.CancelFunc
	ran     bool // the instance has learned that the cluster grants locks
	adopted bool // the cluster was founded without the instance
	shared  bool // another instance has followed the cluster too; only the log depends on it

	leader   string        // its address, or ""
	quorumAt time.Duration // when a replica last reported a quorum
	since    time.Duration // when the instance began to follow the cluster

	hadVotersAt [plan.MaxReplicas + 1]time.Duration // by their number, when it last had that many; any instance may lead next

	foundings uint64 // see locktype.Stats; includes earlier clusters
}

// quiet returns for how long the cluster has had its chance to report a quorum, and has not.
func (f *following) quiet(now time.Duration) time.Duration { return now - max(f.quorumAt, f.since) }

// recentVoters returns the highest number of voters that the cluster has had within timing.ProvenAge.
func (f *following) recentVoters(now time.Duration) int {
	most := len(f.cluster.Voters())
	for voters, at := range f.hadVotersAt {
		if at != 0 && now-at < timing.ProvenAge {
			most = max(most, voters)
		}
	}
	return most
}

// Foundings returns the fields Foundings and Founded of locktype.Stats.
func (in *Instance) Foundings() (count uint64, founded time.Time) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.following.ran {
		founded = time.UnixMilli(in.following.cluster.Start)
	}
	return in.following.foundings, founded
}

// hasLeaderLocked reports whether the instance is in contact with a leader, through its replica or through reports.
func (in *Instance) hasLeaderLocked() bool {
	f := &in.following
	if f.leader == "" {
		return false
	}
	isReportLate := in.Uptime()-f.quorumAt > in.times.ReportDue+in.Scheduling.Slack(raft.GoroutineWakeupsPerRead)
	c := in.contacts[f.leader]
	hasFailedSince := c != nil && c.err != nil && c.failedAt >= f.quorumAt
	return !isReportLate && !hasFailedSince
}

// learnLocked updates what the instance knows of its cluster from a report, which may be its own. listsUs tells whether
// the sender's list names this instance.
func (in *Instance) learnLocked(r *report.Report, listsUs bool) {
	f := &in.following
	if !r.Follows(f.cluster) {
		hasAdopted := in.maybeAdoptLocked(r, listsUs)
		if !hasAdopted {
			return
		}
	}
	if r.Address != in.address {
		f.shared = true
	}
	if r.Cluster.Version > f.cluster.Version {
		in.setClusterLocked(r.Cluster)
	}
	in.sightings.Learn(r, in.list, in.Uptime())
	if r.HasQuorum() {
		in.revision++
		if leader := r.Replica.Voters[r.Replica.Leader]; leader != f.leader && !in.deniesQuorumLocked(leader, r) {
			f.leader = leader
			in.signalLocked()
		}
		f.quorumAt = in.Uptime()
		in.observed.Record(f.cluster, r.Replica, in.Uptime())
	} else if r.Address == f.leader {
		f.leader = ""
		in.signalLocked()
	}
	if r.Running() && !f.ran {
		if !f.adopted {
			f.foundings++
			in.sightings.ForgetBefore(f.cluster)
		}
		f.ran = true
		in.carryover = backup.Carryover{}
		in.replaced = cmp.Or(in.predecessor, in.replaced)
		in.predecessor = ""
		in.Go(in.dir.RemoveUnusedReplica)
		in.signalLocked()
	}
	if r.Running() {
		in.sightings.ForgetOldBefore(f.cluster, in.list)
	}
	in.learnRoleLocked(r, listsUs)
}

// learnRoleLocked takes in what a report from the instance's cluster says about the votes.
func (in *Instance) learnRoleLocked(r *report.Report, listsUs bool) {
	f := &in.following
	h := in.hosted
	announced := new(report.Roles)
	isFromLeader := r.Address == f.leader && r.HasQuorum()
	knowsNoRoles := r.Address != in.address && r.NeedsVote() // a leader of release 6691710f has no newcomers
	if isFromLeader && (r.Replica.Roles != nil || knowsNoRoles) {
		announced = cmp.Or(r.Replica.Roles, announced)
		if h != nil {
			h.setNewcomersLocked(announced.Newcomers)
		}
	}
	voters := f.cluster.Voters()
	isMember := h != nil && (voters[h.id] == in.address || slices.Contains(announced.NonVoters, h.id))
	isSubstitute := isFromLeader && listsUs && len(voters)+len(announced.NonVoters) >= plan.MaxReplicas
	cannotVote := in.observed.Level() > in.MaxLevel // waiting for a vote would block the rollback of a release
	hasItsPlace := isMember || isSubstitute || cannotVote
	if f.ran && hasItsPlace && !proc.IsClosed(in.joined) {
		close(in.joined)
	}
}

// deniesQuorumLocked reports whether the leader that r names has itself reported that it has no quorum. Its followers
// notice that later, and believing each in turn would start a round of exchanges for every report.
func (in *Instance) deniesQuorumLocked(leader string, r *report.Report) bool {
	switch leader {
	case r.Address:
		return false
	case in.address:
		own := in.replicaStateLocked()
		return own == nil || !own.Quorum
	}
	c := in.contacts[leader]
	hasJustReported := c != nil && c.report != nil && in.Uptime()-c.heardAt < in.times.Response
	return hasJustReported && !c.report.HasQuorum()
}

// maybeAdoptLocked follows the cluster in r if that takes precedence over the instance's own, and reports whether it did.
func (in *Instance) maybeAdoptLocked(r *report.Report, listsUs bool) bool {
	f := &in.following
	if !r.HasQuorum() || r.Groups != in.cfg.Engine.Groups {
		return false
	}
	wasReplaced := r.Cluster.ID == in.replaced
	keepsOwnCluster := f.cluster != nil && !r.Running() // only a cluster that grants locks takes the place of another
	if wasReplaced || keepsOwnCluster {
		return false
	}
	isMerge := f.ran && f.quiet(in.Uptime()) < in.times.Stuck
	if !in.listsAllowLocked(r, listsUs, isMerge) {
		return false
	}
	switch isLower, isKnown := in.hasLowerTokensLocked(r); {
	case !isKnown:
		return false
	case isLower: // stores would refuse its holders, so it must end
		if isMerge || r.List == in.list.Digest { // otherwise it may be another deployment's
			in.replaced = r.Cluster.ID
		}
		return false
	}
	if f.ran {
		in.Log.Warn(replacedCluster, "address", r.Address, "instance", r.Name())
	}
	in.logJoining(r.Address)
	in.predecessor = ""
	in.followLocked(r.Cluster)
	f.adopted = true
	return true
}

// listsAllowLocked reports whether the lists show that the cluster in r is of this deployment. isMerge tells whether the
// instance's own cluster may still be running.
func (in *Instance) listsAllowLocked(r *report.Report, listsUs, isMerge bool) bool {
	f := &in.following
	mayBeCutOff := f.ran && mostMembers(f.cluster, in.list.Has) // the own cluster may still run at the listed members
	switch {
	case mayBeCutOff && !in.contacts[r.Address].listsOurCluster:
		return false
	case isMerge:
		return r.Cluster.NewerThan(f.cluster) && in.mayMergeLocked(r)
	}
	return mayFollow(r, in.list, listsUs)
}

// hasLowerTokensLocked reports whether the cluster in r grants tokens below one that the instance has seen in another.
// Only a leader's report tells.
func (in *Instance) hasLowerTokensLocked(r *report.Report) (isLower, isKnown bool) {
	knowsOtherToken := !in.observed.Token.IsZero() && !in.observed.TokenOf.Is(r.Cluster)
	if in.cfg.Engine.Join || !r.ChecksRivals() || !knowsOtherToken {
		return false, true
	}
	lowest := r.Replica.Summary.LowestToken()
	return lowest < in.observed.Token, !lowest.IsZero()
}

// abandonLocked gives up the present cluster, if any. The program's sessions have ended when it returns, but the hosted
// replica may still be stopping.
func (in *Instance) abandonLocked() {
	f := &in.following
	if f.cluster != nil {
		f.cancel()
		in.cfg.Client.OnClusterAbandoned()
	}
	*f = following{quorumAt: f.quorumAt, since: in.Uptime(), foundings: f.foundings}
	in.founding = false
	in.waiting = ""
	in.observed.Summary = nil
	in.giveUpResumingLocked(cmp.Or(in.resumeObstacleLocked(), "the instances have agreed on a new cluster"))
	in.revision++
	in.signalLocked()
}

// followLocked abandons the present cluster, and follows c.
func (in *Instance) followLocked(c *report.Cluster) {
	in.abandonLocked()
	in.following.ctx, in.following.cancel = context.WithCancel(in.Ctx)
	in.setClusterLocked(c)
}

// setClusterLocked records the members of the cluster that the instance follows.
func (in *Instance) setClusterLocked(c *report.Cluster) {
	in.following.hadVotersAt[min(len(in.following.cluster.Voters()), plan.MaxReplicas)] = in.Uptime()
	in.following.cluster = c
	in.numVoters.Store(int32(len(c.Voters())))
	if h := in.hosted; h != nil && h.cluster.ID == c.ID && !c.HasMember(h.id) {
		h.stop(errs.ErrRemoved)
	}
	in.membersChangedLocked()
}

// membersChangedLocked acts on new members, from the leader or from the log of the hosted replica. Either may be ahead.
func (in *Instance) membersChangedLocked() {
	c := in.following.cluster
	members := make(map[uint64]string)
	if c == nil {
		return
	}
	if own := in.replicaStateLocked(); own != nil && own.Voters[own.ID] != "" { // until it votes, its log may be far behind
		maps.Copy(members, own.Voters)
	}
	for _, m := range c.Members {
		members[m.ID] = cmp.Or(m.Address, members[m.ID])
	}
	in.sightings.SetMembers(c, members, in.Uptime())
	in.revision++
	in.signalLocked()
}
