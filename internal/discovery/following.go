package discovery

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/discovery/plan"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// This file acts on the reports that make an instance follow a cluster, or give its cluster up.

// A lifetime lasts while the instance follows one cluster. The links of its client and its replica end with it.
type lifetime struct {
	generation uint64          // see state.State.Generation
	ctx        context.Context // nil while the instance follows no cluster
	cancel     context.CancelFunc
}

// applyStateLocked makes the sessions, the hosted replica and the loops follow a transition. The caller must not release
// Instance.mu in between. If the instance has left a cluster, the program's sessions have ended when this method
// returns. The hosted replica may still be stopping.
func (in *Instance) applyStateLocked() {
	s := in.state
	if in.lifetime.generation != s.Generation() {
		if in.lifetime.ctx != nil {
			in.lifetime.cancel()
			in.cfg.Client.OnClusterAbandoned()
		}
		in.lifetime = lifetime{generation: s.Generation()}
		if s.Cluster() != nil {
			in.lifetime.ctx, in.lifetime.cancel = context.WithCancel(in.Ctx)
		}
		in.waiting = ""
	}
	if h := in.hosted; h != nil && h.StopCause() != nil {
		h.stop(h.StopCause())
	}
	if s.Cluster() != nil {
		in.numVoters.Store(int32(len(s.Cluster().Voters())))
	}
	if s.IsEstablished() {
		in.carryover = backup.Carryover{}
	}
	in.signalLocked()
}

// Foundings returns the fields Foundings and Founded of locktype.Stats.
func (in *Instance) Foundings() (count uint64, founded time.Time) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.state.IsEstablished() {
		founded = time.UnixMilli(in.state.Cluster().Start)
	}
	return in.state.Foundings(), founded
}

func (in *Instance) hasLeaderLocked() bool { return in.state.HasLeader(in.now()) }

// learnLocked updates what the instance knows of its cluster from a report, which may be its own. listsUs tells whether
// the sender's list names this instance.
func (in *Instance) learnLocked(now state.Time, r *report.Report, listsUs bool) {
	if !r.Follows(in.state.Cluster()) {
		return
	}
	wasEstablished := in.state.IsEstablished()
	hasChanged := in.state.Learn(now, r)
	if hasChanged {
		in.applyStateLocked()
	}
	if in.state.IsEstablished() && !wasEstablished {
		in.Go(in.dir.RemoveUnusedReplica)
	}
	in.learnRoleLocked(r, listsUs)
}

// learnRoleLocked takes in what a report from the instance's cluster says about the votes.
func (in *Instance) learnRoleLocked(r *report.Report, listsUs bool) {
	h := in.hosted
	announced := new(report.Roles)
	isFromLeader := r.Address == in.state.Leader() && r.HasQuorum()
	knowsNoRoles := r.Address != in.state.Address() && r.NeedsVote() // a leader of release 6691710f has no newcomers
	if isFromLeader && (r.Replica.Roles != nil || knowsNoRoles) {
		announced = cmp.Or(r.Replica.Roles, announced)
		if h != nil {
			h.setNewcomersLocked(announced.Newcomers)
		}
	}
	voters := in.state.Cluster().Voters()
	isMember := h != nil && (voters[h.ID] == in.state.Address() || slices.Contains(announced.NonVoters, h.ID))
	isSubstitute := isFromLeader && listsUs && len(voters)+len(announced.NonVoters) >= plan.MaxReplicas
	cannotVote := in.state.Observed.Level() > in.MaxLevel // waiting for a vote would block the rollback of a release
	hasItsPlace := isMember || isSubstitute || cannotVote
	if in.state.IsEstablished() && hasItsPlace && !proc.IsClosed(in.joined) {
		close(in.joined)
	}
}

// maybeAdoptLocked follows the cluster in r if that takes precedence over the instance's own.
func (in *Instance) maybeAdoptLocked(now state.Time, r *report.Report) {
	switch DecideAdoption(in.state, now, r) {
	case Ignore:
	case ReportAsReplaced:
		in.state.NoteReplaced(now, r.Cluster)
	case Adopt:
		in.logLossLocked(now, replacedCluster, "address", r.Address, "instance", r.Name())
		in.logJoining(r.Address)
		in.state.Adopt(now, r.Cluster)
		in.applyStateLocked()
	}
}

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

// hasLowerTokens reports whether the cluster in r grants tokens below one that the instance has seen in another.
// Only a leader's report tells.
func hasLowerTokens(s *state.State, r *report.Report) (isLower, isKnown bool) {
	knowsOtherToken := !s.Observed.Token.IsZero() && !s.Observed.TokenOf.Is(r.Cluster)
	if s.Join || !r.ChecksRivals() || !knowsOtherToken {
		return false, true
	}
	lowest := r.Replica.Summary.LowestToken()
	return lowest < s.Observed.Token, !lowest.IsZero()
}
