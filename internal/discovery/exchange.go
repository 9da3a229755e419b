package discovery

import (
	"cmp"
	"slices"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// signalLocked makes the loops and the waiting dials act on a change.
func (in *Instance) signalLocked() {
	proc.Signal(in.wake)
	proc.Signal(in.replan)
	in.Changed.Notify()
}

// isSteadyLocked reports whether the instance has its place in a running cluster, and so needs to do little.
func (in *Instance) isSteadyLocked() bool {
	clusterRuns := in.hasLeaderLocked() && in.following.ran
	return clusterRuns && proc.IsClosed(in.joined) && !in.leaving && !in.pause.blocks()
}

// targetsLocked returns the addresses with which to exchange reports in this round. The table in
// docs/design/discovery-availability.md gives the rule. Only a founder talks to everybody, so the traffic is linear in their number.
func (in *Instance) targetsLocked() (targets []string) {
	f := &in.following
	listed := in.list.Addresses
	waitsForList := f.cluster == nil && !in.list.Has(in.address)
	if in.address == "" || waitsForList {
		return nil
	}
	hasLeader := in.hasLeaderLocked()
	if !hasLeader || !f.ran { // an unlisted instance that still answers shows that the list is incomplete
		targets = append(in.sightings.Addresses(), in.delistedLocked()...)
	}
	switch {
	case in.pause.resumedAt != 0:
		return slices.Concat(targets, in.sightings.Addresses(), listed)
	case !hasLeader:
		return slices.Concat(targets, in.foundingTargetsLocked(), in.resumeTargetsLocked())
	case f.leader != in.address && mostMembers(f.cluster, in.list.Has):
		return append(targets, f.leader)
	case f.leader != in.address:
		return append(targets, f.leader, in.searchLocked())
	}
	for _, m := range f.cluster.Members {
		targets = append(targets, m.Address)
	}
	for _, address := range listed {
		c := in.contacts[address]
		lacksReport := c == nil || in.Uptime()-c.heardAt > in.times.ReportDue
		// The clocks of all instances count until there are members.
		needsClock := c != nil && !f.ran && in.Uptime()-c.calledAt >= in.times.Unit
		if lacksReport || needsClock {
			targets = append(targets, address)
		}
	}
	return targets
}

// foundingTargetsLocked returns the listed addresses at which an instance without a leader looks for a cluster or its
// founder.
func (in *Instance) foundingTargetsLocked() (targets []string) {
	listed := in.list.Addresses
	if len(listed) == 0 || in.isFounderLocked() {
		return listed
	}
	founder := listed[0]
	if !in.cfg.Engine.Join {
		founder = in.founderLocked()
	}
	// Those before the founder may recover. As many after it are tried, since all but this instance may have Join.
	position, _ := slices.BinarySearch(listed, founder)
	targets = slices.Clone(listed[:min(2*position+1, len(listed))])
	r := in.reportFromLocked(founder)
	if r == nil || r.CannotFound {
		targets = append(targets, in.searchLocked())
	}
	if r != nil && !r.Follows(in.following.cluster) {
		for _, address := range r.Cluster.Voters() {
			if in.list.Has(address) {
				targets = append(targets, address)
			}
		}
	}
	return targets
}

// searchLocked returns the listed addresses in turn. It mostly returns "", since each opens a connection.
func (in *Instance) searchLocked() string {
	listed := in.list.Addresses
	if in.Uptime() < in.searchAfter {
		return ""
	}
	own, _ := slices.BinarySearch(listed, in.address) // so that the instances try different addresses
	in.turn++
	in.searchAfter = in.Uptime() + in.times.AlmostUnit
	return listed[(own+in.turn)%len(listed)]
}

// reportLocked returns this instance's report.
func (in *Instance) reportLocked() *report.Report {
	in.seq++
	r := &report.Report{
		Instance: in.id,
		Seq:      in.seq,
		Revision: in.revision,
		Label:    in.label,

		Address:  in.address,
		Zone:     in.cfg.Engine.Zone,
		Uptime:   in.Uptime(),
		Groups:   in.cfg.Engine.Groups,
		Level:    in.MaxLevel,
		Age:      in.ageLocked(),
		Crashes:  in.recentCrashesLocked(),
		Machine:  in.cfg.Engine.BootID,
		Resuming: in.resuming != nil,

		Leaving:     in.leaving || in.moving,
		Hurried:     in.hurried,
		Available:   in.isAvailableLocked(),
		CannotFound: in.cannotFoundLocked(),
		Cluster:     in.following.cluster,
		Replica:     in.replicaStateLocked(),

		List:         in.list.Digest,
		ListSize:     len(in.list.Addresses),
		Answer:       in.list.Shared,
		Quiet:        in.following.quiet(in.Uptime()),
		Obstacle:     in.obstacleLocked(),
		Waiting:      in.waiting,
		WantsRestore: in.wantsRestoreLocked(),

		Unlisted: in.list.Err != nil || !in.list.Has(in.address),
		Rival:    in.rivalLocked(),
		Replaced: in.replaced,

		Clock:      in.Clock.Now().UnixMilli(),
		AgreedTime: in.clocks.agreedTime(),
	}
	if in.resuming != nil {
		r.Recorded = in.resuming.Cluster.ID
	}
	lacksLeader := r.Cluster != nil && !in.hasLeaderLocked()
	if r.Replica != nil || lacksLeader {
		r.Sightings = in.sightings.Report(r.Cluster, in.list, r.Uptime)
	}
	if r.Replica != nil {
		r.Sightings[r.Replica.ID] = report.Sighting{Age: r.Uptime - in.movedAt, List: r.List}
	}
	in.names.learn(r, in.following.cluster, in.address)
	isLeader := r.Cluster != nil && in.following.leader == in.address
	if isLeader || lacksLeader {
		r.Labels = make(map[uint64]report.Label)
		for _, m := range r.Cluster.Members {
			r.Labels[m.ID] = in.names.ofReplica(m.ID).Label
		}
	}
	return r
}

// observe takes in the report of a message.
func (in *Instance) observe(m *report.Message) {
	r := m.Report
	in.mu.Lock()
	defer in.mu.Unlock()
	hasEmptyCluster := r.Cluster != nil && len(r.Cluster.Members) == 0
	if r.Address == "" || r.Address == in.address || hasEmptyCluster {
		return
	}
	c := in.contactLocked(r.Address)
	before := in.reportFromLocked(r.Address)
	isOutdated := c.report != nil && c.report.Instance == r.Instance && c.report.Seq > r.Seq
	if isOutdated {
		return // it was overtaken on another stream
	}
	c.report = r
	c.listsUs = m.ListsYou
	c.heardAt = in.Uptime()
	c.err = nil
	if before == nil {
		c.answeringSince = c.heardAt
	}
	in.names.learn(r, in.following.cluster, in.address)
	if r.Running() {
		c.runningAt = c.heardAt
	}
	c.listsOurCluster = m.ListsYourCluster || !r.ChecksRivals()
	if in.address == "" {
		return // it only looks for a shared answer
	}
	if m.ListsYou && !in.list.Has(r.Address) {
		in.list.MayBeBehind = true
	}
	if before == nil || affectsPlan(before, r) {
		proc.Signal(in.replan)
	}
	in.yieldLocked(r)
	in.exchangePromisesLocked(c, m)
	awaitsProof := in.awaitsProofLocked(r)
	if !awaitsProof {
		in.learnLocked(r, m.ListsYou)
	}
	in.noteRivalHostLocked(r)
}

// affectsPlan reports whether the leader might act differently on one of two reports from an address.
func affectsPlan(a, b *report.Report) bool {
	stage := func(r *report.Report) [6]bool {
		s := cmp.Or(r.Replica, new(report.ReplicaState))
		return [6]bool{r.Leaving, r.Available, r.Cluster != nil, s.ID != 0, s.Ready, s.Drained}
	}
	return a.Instance != b.Instance || stage(a) != stage(b)
}
