package list

import (
	"maps"
	"slices"
	"time"
)

// An Origin says how an instance has learned of a recent process.
type Origin int

const (
	// Promised means that this process has made a promise to a resuming process. Only such an entry also forbids a
	// resumption after a short gap.
	Promised Origin = iota + 1
	// Recorded means that the entry is from the record of the former process, whatever its origin was there.
	Recorded
	// OtherCluster means that the process hosts a replica of a cluster that the instance does not follow. The entry ends
	// early once Sightings covers the process.
	OtherCluster
)

// A recentKey keeps the origins of one address apart, since each origin has its own effects.
type recentKey struct {
	address string
	origin  Origin
}

// RecentProcesses has the processes that were listed so lately that a cached answer may lack them. Such an answer would
// pass for proof that their replicas have ended, so it allows no founding. Each entry has an uptime at which the list had
// named the process.
type RecentProcesses map[recentKey]time.Duration

// Add notes a process, unless a later process at the address is known from the same origin.
func (all RecentProcesses) Add(address string, origin Origin, listedAt time.Duration) (wasAdded bool) {
	key := recentKey{address, origin}
	if latest, ok := all[key]; ok && listedAt <= latest {
		return false
	}
	all[key] = listedAt
	return true
}

// Remove drops the entry of one origin.
func (all RecentProcesses) Remove(address string, origin Origin) {
	delete(all, recentKey{address, origin})
}

// DropExpired drops the processes that neither l nor a later answer can hide.
func (all RecentProcesses) DropExpired(l *List) {
	maps.DeleteFunc(all, func(_ recentKey, listedAt time.Duration) bool { return l.IsFromAfter(listedAt) })
}

// From returns a copy that has only the entries of one origin.
func (all RecentProcesses) From(origin Origin) RecentProcesses {
	entries := maps.Clone(all)
	maps.DeleteFunc(entries, func(key recentKey, _ time.Duration) bool { return key.origin != origin })
	return entries
}

// ListedAt returns the latest time of each address.
func (all RecentProcesses) ListedAt() map[string]time.Duration {
	times := make(map[string]time.Duration)
	for key, listedAt := range all {
		if latest, ok := times[key.address]; !ok || listedAt > latest {
			times[key.address] = listedAt
		}
	}
	return times
}

// HiddenBy returns the addresses that l lacks although their processes may be running, sorted.
func (all RecentProcesses) HiddenBy(l *List) (addresses []string) {
	for key, listedAt := range all {
		if !l.Has(key.address) && !l.IsFromAfter(listedAt) {
			addresses = append(addresses, key.address)
		}
	}
	slices.Sort(addresses)
	return slices.Compact(addresses)
}
