package rules

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// A restarted process must know the members that the former process knew. Otherwise a cached list that lacks them lets it
// bootstrap a second cluster. See docs/design/discovery-restarts.md, "A restart keeps the known members".

// MembersToRecord returns the members and promises that the next process must know, with their ages at the given uptime.
// It returns nil if there are none. The caller adds the clocks.
func MembersToRecord(s *state.State, uptime time.Duration) *record.KnownMembers {
	recent := maps.Clone(s.Recent)
	for _, address := range membersThatMayResume(s) {
		recent.Add(address, list.Recorded, uptime+s.Times.ShortGap) // the list may name this instance for a moment after its end
	}
	recent.DropExpired(s.List)
	if len(s.Sightings) == 0 && len(recent) == 0 && len(s.Inherited()) == 0 {
		return nil
	}

	known := &record.KnownMembers{FromListing: true, Promises: make(map[string]time.Duration)}
	for address, listedAt := range recent.ListedAt() {
		known.Promises[address] = uptime - listedAt
	}
	known.Inherited = make(map[string]time.Duration)
	for _, address := range s.Inherited() {
		if at, isKnown := s.EndsBy(address); isKnown && at <= uptime {
			continue
		}
		_, known.Inherited[address] = waitToRecord(s, address, uptime)
	}
	promised := s.Recent.From(list.Promised).ListedAt()
	for _, m := range s.Sightings.Members() {
		listedAt := m.Since
		if promisedAt, ok := promised[m.Address]; ok {
			listedAt = max(listedAt, promisedAt)
		}
		c := *m.Cluster
		c.Members = nil
		member := record.KnownMember{Cluster: c, ID: m.ID, Address: m.Address, Age: uptime - listedAt, MayFound: m.MayFound}
		member.MissingFor, member.WatchedFor = waitToRecord(s, m.Address, uptime)
		if at, isKnown := s.EndsBy(m.Address); isKnown {
			member.EndsIn = max(at-uptime, 1)
		}
		known.Members = append(known.Members, member)
	}
	slices.SortFunc(known.Members, func(a, b record.KnownMember) int { return cmp.Compare(a.Address, b.Address) })
	return known
}

// waitToRecord returns for how long the list has lacked an address, and for how much of that time the list was watched. Both are
// 0 if the instance does not wait for the address.
func waitToRecord(s *state.State, address string, uptime time.Duration) (missingFor, watchedFor time.Duration) {
	w, isWaiting := s.Waits[address]
	if !isWaiting {
		return 0, 0
	}
	if s.List.Err == nil { // otherwise the gap began before the record
		watchedFor = max(s.List.AskedAt-w.WatchedSince, 0)
	}
	return max(uptime-w.Since, 1), watchedFor
}

// membersThatMayResume returns the members that could resume without a promise from this instance, if it ended now
// and left the list. A cached answer from before that end may name this instance, and lack those members.
func membersThatMayResume(s *state.State) []string {
	if s.StaysListed {
		return nil
	}
	pollInterval := timing.SteadyListPolls * s.Times.SteadyPoll
	return slices.DeleteFunc(s.Sightings.Addresses(), func(address string) bool {
		namedAt, wasNamed := s.List.NamedAt(address)
		gapMayBeShort := wasNamed && s.List.AskedAt-namedAt <= s.Times.ShortGap+pollInterval
		return address == s.Address() || !gapMayBeShort
	})
}

// TimeSinceRecord returns the time since the members in r had their ages. boot is the present boot ID.
func TimeSinceRecord(r *record.Record, boot string, now state.Time) time.Duration {
	known := r.Members()
	if r.Owner.Boot != boot { // the lease clock starts again at a reboot
		return max(now.Wall.Sub(time.UnixMilli(known.Clock)), 0)
	}
	return max(now.Lease-known.LeaseClock, 0)
}

// RecordedMembers returns the members in r, and the recent processes by address. Their times are uptimes of this process.
// elapsed is the result of TimeSinceRecord at the given uptime.
func RecordedMembers(r *record.Record, elapsed, uptime time.Duration) (members []list.Member, recent map[string]time.Duration) {
	known := r.Members()
	recordedAt := uptime - elapsed
	listedAt := func(age time.Duration) time.Duration {
		if !known.FromListing {
			return recordedAt
		}
		return recordedAt - age
	}
	recent = make(map[string]time.Duration)
	for address, age := range known.Promises {
		recent[address] = min(listedAt(age), uptime)
	}
	for _, m := range known.Members {
		members = append(members, list.Member{Cluster: &m.Cluster, ID: m.ID, Address: m.Address, Since: listedAt(m.Age), MayFound: m.MayFound})
	}
	return members, recent
}

// RecordedWaits returns State.Waits and State.RecordedEnds for the members in r. Its other arguments are those of
// RecordedMembers.
func RecordedWaits(r *record.Record, elapsed, uptime time.Duration) (waits map[string]state.Wait, ends map[string]time.Duration) {
	waits = make(map[string]state.Wait)
	ends = make(map[string]time.Duration)
	for address, watched := range r.Members().Inherited {
		if watched > 0 {
			waits[address] = recordedWait(watched, watched, elapsed, uptime)
		}
	}
	for _, m := range r.Members().Members {
		if m.MissingFor > 0 {
			waits[m.Address] = recordedWait(m.MissingFor, m.WatchedFor, elapsed, uptime)
		}
		if m.EndsIn > 0 {
			ends[m.Address] = uptime - elapsed + m.EndsIn
		}
	}
	return waits, ends
}

// recordedWait is the reverse of waitToRecord. The list may have named the address while no process ran. So that time is not
// watched, and a gap that hides more than a cache could also voids the time before it.
func recordedWait(missingFor, watchedFor, elapsed, uptime time.Duration) state.Wait {
	w := state.Wait{Since: uptime - elapsed - missingFor, WatchedSince: uptime}
	if elapsed <= timing.MaxAnswerAge {
		w.WatchedSince -= watchedFor
	}
	return w
}
