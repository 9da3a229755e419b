package discovery

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// A restarted process must know the members that the former process knew. Otherwise a cached list that lacks them lets it
// bootstrap a second cluster. See docs/design/discovery-restarts.md, "A restart keeps the known members".

// knownMembersLocked returns the members and promises to record, or nil if there are none.
func (in *Instance) knownMembersLocked() *record.KnownMembers {
	recent := maps.Clone(in.state.Recent)
	for _, address := range in.membersThatMayResumeLocked() {
		recent.Add(address, list.Recorded, in.Uptime()+in.times.ShortGap) // the list may name this instance for a moment after its end
	}
	recent.DropExpired(in.state.List)
	if len(in.state.Sightings) == 0 && len(recent) == 0 {
		return nil
	}
	known := &record.KnownMembers{FromListing: true, Promises: make(map[string]time.Duration)}
	for address, at := range recent.ListedAt() {
		known.Promises[address] = in.Uptime() - at
	}
	promised := in.state.Recent.From(list.Promised).ListedAt()
	for _, m := range in.state.Sightings.Members() {
		listedAt := m.Since
		if promisedAt, ok := promised[m.Address]; ok {
			listedAt = max(listedAt, promisedAt)
		}
		c := *m.Cluster
		c.Members = nil
		known.Members = append(known.Members, record.KnownMember{Cluster: c, ID: m.ID, Address: m.Address, Age: in.Uptime() - listedAt, MayFound: m.MayFound})
	}
	slices.SortFunc(known.Members, func(a, b record.KnownMember) int { return cmp.Compare(a.Address, b.Address) })
	// The clocks are read after the ages, so that a pause in between makes no member look older.
	known.LeaseClock = in.LeaseClock()
	known.Clock = in.Clock.Now().UnixMilli()
	return known
}

// membersThatMayResumeLocked returns the members that could resume without a promise from this instance, if it ended now
// and left the list. A cached answer from before that end may name this instance, and lack those members.
func (in *Instance) membersThatMayResumeLocked() []string {
	s := in.state
	if s.StaysListed {
		return nil
	}
	pollInterval := timing.SteadyListPolls * in.times.ListPoll
	return slices.DeleteFunc(s.Sightings.Addresses(), func(address string) bool {
		namedAt, wasNamed := s.List.NamedAt(address)
		gapMayBeShort := wasNamed && s.List.AskedAt-namedAt <= in.times.ShortGap+pollInterval
		return address == s.Address() || !gapMayBeShort
	})
}

// loadKnownMembers reads the members and promises that the former process at address has recorded. They can only prevent
// a bootstrap or a resumption, so they also count after a reboot, or if the directory is a copy.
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
	listedAt := func(age time.Duration) time.Duration {
		if !known.FromListing {
			return recordedAt
		}
		return recordedAt - age
	}

	in.mu.Lock()
	defer in.mu.Unlock()
	for promisedTo, age := range known.Promises {
		in.state.Recent.Add(promisedTo, list.Recorded, min(listedAt(age), in.Uptime()))
	}
	for _, m := range known.Members {
		in.state.Sightings.AddRecorded(list.Member{Cluster: &m.Cluster, ID: m.ID, Address: m.Address, Since: listedAt(m.Age), MayFound: m.MayFound})
	}
}
