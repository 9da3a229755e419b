package discovery

import (
	"slices"

	"github.com/quorumlock/quorumlock/internal/discovery/rules"
)

// This file chooses the instances that the contacts call.

// targetsLocked returns the addresses with which to exchange reports in this round. The table in
// docs/design/discovery-availability.md gives the rule. Only a founder talks to everybody, so the traffic is linear in their number.
func (cs *contacts) targetsLocked() (targets []string) {
	s := cs.state
	listed := s.List.Addresses
	waitsForList := s.Cluster() == nil && !s.List.Has(s.Address())
	if s.Address() == "" || waitsForList {
		return nil
	}
	hasLeader := cs.hasLeaderLocked()
	if !hasLeader || !s.IsEstablished() { // an unlisted instance that still answers shows that the list is incomplete
		targets = append(s.Sightings.Addresses(), cs.delistedLocked()...)
	}
	targets = append(targets, rules.IsolationTargets(s, cs.now())...)
	switch {
	case s.Pause.ResumedAt != 0:
		return slices.Concat(targets, s.Sightings.Addresses(), listed)
	case !hasLeader:
		return slices.Concat(targets, cs.foundingTargetsLocked(), rules.ResumeTargets(s, cs.now()))
	case !s.IsLeader() && rules.MostMembers(s.Cluster(), s.List.Has):
		return append(targets, s.Leader())
	case !s.IsLeader():
		return append(targets, s.Leader(), cs.searchLocked())
	}
	for _, m := range s.Cluster().Members {
		targets = append(targets, m.Address)
	}
	for _, address := range listed {
		c := cs.byAddress[address]
		lacksReport := c == nil || cs.Uptime()-s.PeerOrZero(address).HeardAt > cs.state.Times.ReportDue
		// The clocks of all instances count until there are members.
		needsClock := c != nil && !s.IsEstablished() && cs.Uptime()-c.calledAt >= cs.state.Times.Unit
		if lacksReport || needsClock {
			targets = append(targets, address)
		}
	}
	return targets
}

// foundingTargetsLocked returns the listed addresses at which an instance without a leader looks for a cluster or its
// founder.
func (cs *contacts) foundingTargetsLocked() (targets []string) {
	listed := cs.state.List.Addresses
	if len(listed) == 0 || rules.IsFounder(cs.state, cs.now()) {
		return listed
	}
	founder := listed[0]
	if !cs.state.Join {
		founder = rules.Founder(cs.state, cs.now())
	}
	// Those before the founder may recover. As many after it are tried, since all but this instance may have Join.
	position, _ := slices.BinarySearch(listed, founder)
	targets = slices.Clone(listed[:min(2*position+1, len(listed))])
	r := cs.state.ReportFrom(cs.now(), founder)
	if r == nil || r.CannotFound {
		targets = append(targets, cs.searchLocked())
	}
	if r != nil && !r.Follows(cs.state.Cluster()) {
		for _, address := range r.Cluster.Voters() {
			if cs.state.List.Has(address) {
				targets = append(targets, address)
			}
		}
	}
	return targets
}

// searchLocked returns the listed addresses in turn. It mostly returns "", since each opens a connection.
func (cs *contacts) searchLocked() string {
	listed := cs.state.List.Addresses
	if cs.Uptime() < cs.searchAfter {
		return ""
	}
	own, _ := slices.BinarySearch(listed, cs.state.Address()) // so that the instances try different addresses
	cs.turn++
	cs.searchAfter = cs.Uptime() + cs.state.Times.AlmostUnit
	return listed[(own+cs.turn)%len(listed)]
}

// delistedLocked returns the addresses that have left the list and are due for an exchange. Those that fail are tried
// less often, since most have ended.
func (cs *contacts) delistedLocked() []string {
	return slices.DeleteFunc(cs.state.List.Remembered(), func(address string) bool {
		c := cs.byAddress[address]
		hasJustFailed := c != nil && cs.state.PeerOrZero(address).Err != nil && cs.Uptime()-c.calledAt < cs.state.Times.Unit
		return cs.state.List.Has(address) || hasJustFailed
	})
}
