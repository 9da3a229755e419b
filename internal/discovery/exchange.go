package discovery

import (
	"cmp"
	"slices"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// signalLocked makes the loops and the waiting dials act on a change.
func (in *Instance) signalLocked() {
	proc.Signal(in.wake)
	proc.Signal(in.replan)
	in.Changed.Notify()
}

// targetsLocked returns the addresses with which to exchange reports in this round. The table in
// docs/design/discovery-availability.md gives the rule. Only a founder talks to everybody, so the traffic is linear in their number.
func (in *Instance) targetsLocked() (targets []string) {
	s := in.state
	listed := s.List.Addresses
	waitsForList := s.Cluster() == nil && !s.List.Has(s.Address())
	if s.Address() == "" || waitsForList {
		return nil
	}
	hasLeader := in.hasLeaderLocked()
	if !hasLeader || !s.IsEstablished() { // an unlisted instance that still answers shows that the list is incomplete
		targets = append(s.Sightings.Addresses(), in.delistedLocked()...)
	}
	switch {
	case s.Pause.ResumedAt != 0:
		return slices.Concat(targets, s.Sightings.Addresses(), listed)
	case !hasLeader:
		return slices.Concat(targets, in.foundingTargetsLocked(), rules.ResumeTargets(s, in.now()))
	case !s.IsLeader() && rules.MostMembers(s.Cluster(), s.List.Has):
		return append(targets, s.Leader())
	case !s.IsLeader():
		return append(targets, s.Leader(), in.searchLocked())
	}
	for _, m := range s.Cluster().Members {
		targets = append(targets, m.Address)
	}
	for _, address := range listed {
		c := in.contacts[address]
		lacksReport := c == nil || in.Uptime()-c.HeardAt > in.times.ReportDue
		// The clocks of all instances count until there are members.
		needsClock := c != nil && !s.IsEstablished() && in.Uptime()-c.calledAt >= in.times.Unit
		if lacksReport || needsClock {
			targets = append(targets, address)
		}
	}
	return targets
}

// foundingTargetsLocked returns the listed addresses at which an instance without a leader looks for a cluster or its
// founder.
func (in *Instance) foundingTargetsLocked() (targets []string) {
	listed := in.state.List.Addresses
	if len(listed) == 0 || rules.IsFounder(in.state, in.now()) {
		return listed
	}
	founder := listed[0]
	if !in.cfg.Engine.Join {
		founder = rules.Founder(in.state, in.now())
	}
	// Those before the founder may recover. As many after it are tried, since all but this instance may have Join.
	position, _ := slices.BinarySearch(listed, founder)
	targets = slices.Clone(listed[:min(2*position+1, len(listed))])
	r := in.reportFromLocked(founder)
	if r == nil || r.CannotFound {
		targets = append(targets, in.searchLocked())
	}
	if r != nil && !r.Follows(in.state.Cluster()) {
		for _, address := range r.Cluster.Voters() {
			if in.state.List.Has(address) {
				targets = append(targets, address)
			}
		}
	}
	return targets
}

// searchLocked returns the listed addresses in turn. It mostly returns "", since each opens a connection.
func (in *Instance) searchLocked() string {
	listed := in.state.List.Addresses
	if in.Uptime() < in.searchAfter {
		return ""
	}
	own, _ := slices.BinarySearch(listed, in.state.Address()) // so that the instances try different addresses
	in.turn++
	in.searchAfter = in.Uptime() + in.times.AlmostUnit
	return listed[(own+in.turn)%len(listed)]
}

// reportLocked returns this instance's report.
func (in *Instance) reportLocked() *report.Report {
	now := in.now()
	in.seq++
	r := rules.OwnReport(in.state, now)
	r.Seq = in.seq
	r.AgreedTime = in.clocks.agreedTime()

	// The leader chooses the voters by these fields.
	r.Zone = in.cfg.Engine.Zone
	r.Machine = in.cfg.Engine.BootID
	r.Level = in.MaxLevel
	r.Age = in.ageLocked()
	r.Leaving = in.state.Leaving || in.address.moving
	r.Hurried = in.hurried
	r.Available = in.isAvailableLocked()

	r.AcceptsOneCredential = in.cfg.Engine.Auth.AcceptsOneCredential()

	// The rest is for operators.
	r.Waiting = in.view.Waiting()
	r.SecretCount = in.cfg.Engine.Auth.SecretCount()
	if in.state.HostErr != nil {
		r.HostErr = printable.Escape(in.state.HostErr.Error())
	}
	in.names.Learn(r, in.state.Cluster(), in.state.Address())
	lacksLeader := r.Cluster != nil && !in.state.HasLeader(now)
	if in.state.IsLeader() || lacksLeader {
		r.Labels = in.names.Labels(r.Cluster)
	}
	return r
}

// observe takes in the report of a message.
func (in *Instance) observe(m *exchange.Message) {
	r := m.Report
	in.mu.Lock()
	defer in.mu.Unlock()
	hasEmptyCluster := r.Cluster != nil && len(r.Cluster.Members) == 0
	if r.Address == "" || r.Address == in.state.Address() || hasEmptyCluster {
		return
	}
	now := in.now()
	in.contactLocked(r.Address) // so that forgetContactsLocked finds the peer
	before := in.state.ReportFrom(now, r.Address)
	isLatest := in.state.Hear(now, &state.Message{Report: r, ListsYou: m.ListsYou, ListsYourCluster: m.ListsYourCluster, Promise: m.Promise})
	if !isLatest {
		return
	}
	in.names.Learn(r, in.state.Cluster(), in.state.Address())
	if in.state.Address() == "" {
		return // it only looks for a shared answer
	}
	if m.ListsYou && !in.state.List.Has(r.Address) {
		in.state.List.MayBeBehind = true
	}
	if before == nil || affectsPlan(before, r) {
		proc.Signal(in.replan)
	}
	in.yieldLocked(now, r)
	hasPromised := in.state.MakePromise(now, r)
	if hasPromised {
		in.Changed.Notify() // recordLoop passes the promise on to the next process
	}
	awaitsProof := in.awaitsProofLocked(now, r)
	if !awaitsProof {
		in.maybeAdoptLocked(now, r)
		in.learnLocked(now, r, m.ListsYou)
	}
	in.noteRecentHostLocked(now, r)
}

// affectsPlan reports whether the leader might act differently on one of two reports from an address.
func affectsPlan(a, b *report.Report) bool {
	stage := func(r *report.Report) [6]bool {
		s := cmp.Or(r.Replica, new(report.ReplicaState))
		return [6]bool{r.Leaving, r.Available, r.Cluster != nil, s.ID != 0, s.Ready, s.Drained}
	}
	return a.Instance != b.Instance || stage(a) != stage(b)
}

// delistedLocked returns the addresses that have left the list and are due for an exchange. Those that fail are tried
// less often, since most have ended.
func (in *Instance) delistedLocked() []string {
	return slices.DeleteFunc(in.state.List.Remembered(), func(address string) bool {
		c := in.contacts[address]
		hasJustFailed := c != nil && c.Err != nil && in.Uptime()-c.calledAt < in.times.Unit
		return in.state.List.Has(address) || hasJustFailed
	})
}
