package discovery

import (
	"context"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/plan"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/status"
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
		in.view.ClearWaiting()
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

// signalLocked makes the loops and the waiting dials act on a change.
func (in *Instance) signalLocked() {
	proc.Signal(in.wake)
	proc.Signal(in.replan)
	in.Changed.Notify()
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
	if isFromLeader && r.Replica.Roles != nil {
		announced = r.Replica.Roles
		if h != nil {
			h.setNewcomersLocked(announced.Newcomers)
		}
		if h != nil && r.Address != in.state.Address() {
			h.toldOfUnlisted = announced.HasUnlisted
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

// setMembers takes in c, which this instance has read as the leader. It calls onChange before it changes the members.
func (in *Instance) setMembers(c *report.Cluster, onChange func(before, after *report.Cluster)) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	known := in.state.Cluster()
	if !c.Is(known) {
		return state.ErrAbandoned
	}
	for i, m := range c.Members { // gossip may not have brought the address of a new member yet
		if j := slices.IndexFunc(known.Members, func(other report.Member) bool { return other.ID == m.ID }); m.Address == "" && j >= 0 {
			c.Members[i].Address = known.Members[j].Address
		}
	}
	hasNewAddress := c.Version == known.Version && !slices.Equal(c.Members, known.Members)
	if c.Version > known.Version || hasNewAddress {
		onChange(known, c)
		in.state.SetMembers(in.now(), c)
		in.applyStateLocked()
	}
	return nil
}

// announceRoles puts r, from the leadership of h, into this instance's reports, and sends one to the members if r is news.
func (in *Instance) announceRoles(h *hosted, r *report.Roles) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if !r.Equal(h.State.Roles) {
		h.State.Roles = r
		h.setNewcomersLocked(r.Newcomers)
		proc.Signal(in.wake)
	}
}

// maybeAdoptLocked follows the cluster in r if that takes precedence over the instance's own.
func (in *Instance) maybeAdoptLocked(now state.Time, r *report.Report) {
	switch rules.DecideAdoption(in.state, now, r) {
	case rules.Ignore:
	case rules.ReportAsReplaced:
		in.state.NoteReplaced(now, r.Cluster)
	case rules.Adopt:
		in.view.LogLoss(now, status.ReplacedCluster, "address", r.Address, "instance", r.Name())
		in.view.LogJoining(r.Address)
		in.state.Adopt(now, r.Cluster)
		in.applyStateLocked()
	}
}

// yieldLocked gives up this instance's cluster if r, the latest report of another instance, shows that it must not run.
func (in *Instance) yieldLocked(now state.Time, r *report.Report) {
	warn := func(message string) { in.Log.Warn(message, "address", r.Address, "instance", r.Name()) }
	switch rules.DecideYield(in.state, now, r) {
	case rules.KeepCluster:
		return
	case rules.AbandonReplaced:
		warn(status.ReplacedCluster)
		in.state.NoteReplaced(now, in.state.Cluster())
	case rules.AbandonUnlisted:
		warn("the list names another cluster in place of this instance's: giving up its locks")
		in.state.Abandon(now)
	case rules.GiveUpFounding:
		warn("another cluster is running: giving up the new one")
		in.state.GiveUpFounding()
	}
	in.applyStateLocked()
}

// noteRecentHostLocked remembers the sender of r if a cached answer could hide its replica.
func (in *Instance) noteRecentHostLocked(now state.Time, r *report.Report) {
	s := in.state
	listedAt, isRecentHost := rules.RecentHost(s, now, r)
	switch {
	case isRecentHost:
		isNews := s.Recent.Add(r.Address, list.OtherCluster, listedAt)
		if isNews {
			in.Changed.Notify() // recordLoop passes the sender on to the next process
		}
	case r.Follows(s.Cluster()): // rule 2 covers the sender now
		s.Recent.Remove(r.Address, list.OtherCluster)
	}
}
