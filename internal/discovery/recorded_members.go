package discovery

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/dir"
)

// A restarted process must know the members that the former process knew. Otherwise a cached list that lacks them lets it
// bootstrap a second cluster. See docs/design/discovery.md, "A restart keeps the known members".

// knownMembersLocked returns the members to record, or nil if there are none.
func (in *Instance) knownMembersLocked() *dir.KnownMembers {
	if len(in.sightings) == 0 {
		return nil
	}
	known := new(dir.KnownMembers)
	for key, s := range in.sightings {
		startedAt := s.since
		if restartedAt, ok := in.promises[s.address]; ok { // the next process must keep this promise too
			startedAt = max(startedAt, restartedAt)
		}
		c := *s.cluster
		c.Members = nil
		known.Members = append(known.Members, dir.KnownMember{Cluster: c, ID: key.replica, Address: s.address, Age: in.Uptime() - startedAt, MayFound: s.mayFound})
	}
	slices.SortFunc(known.Members, func(a, b dir.KnownMember) int { return cmp.Compare(a.Address, b.Address) })
	// The clocks are read after the ages, so that a pause in between makes no member look older.
	known.LeaseClock = in.LeaseClock()
	known.Clock = in.Clock.Now().UnixMilli()
	return known
}

// loadKnownMembers reads the members that the former process at address has recorded. They can only prevent a bootstrap
// or a resumption, so they also count after a reboot, or if the directory is a copy.
func (in *Instance) loadKnownMembers(address string) {
	r := in.formerRecord
	if r == nil || r.Owner.Cluster != in.Cluster || r.Owner.Address != address {
		r = in.dir.OrphanRecord(in.owner(address)) // a wrong answer may have given this process another address first
	}
	if r == nil {
		return
	}
	known := r.Members()
	elapsed := in.LeaseClock() - known.LeaseClock
	if r.Owner.Boot != in.cfg.Engine.BootID { // the lease clock starts again at a reboot
		elapsed = in.Clock.Since(time.UnixMilli(known.Clock))
	}
	recordedAt := in.Uptime() - max(elapsed, 0)

	in.mu.Lock()
	defer in.mu.Unlock()
	for _, m := range known.Members {
		if key := (memberKey{m.Cluster.ID, m.ID}); in.sightings[key] == nil {
			in.sightings[key] = &sighting{cluster: &m.Cluster, address: m.Address, since: recordedAt - m.Age, isFromRecord: true, mayFound: m.MayFound}
		}
	}
}

// possibleFoundersLocked returns the members that may have bootstrapped a cluster during a restart. With Join, those from
// the record count only if they are known to lack Join, since an instance that misses its resumption needs an operator.
func (in *Instance) possibleFoundersLocked() sightings {
	if !in.cfg.Engine.Join {
		return in.sightings
	}
	members := maps.Clone(in.sightings)
	maps.DeleteFunc(members, func(_ memberKey, s *sighting) bool { return s.isFromRecord && !s.mayFound })
	return members
}
