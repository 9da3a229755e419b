package discovery

import (
	"maps"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
)

// This file passes the known members on from one process to the next.

// knownMembersLocked returns the members and promises to record, or nil if there are none.
func (in *Instance) knownMembersLocked() *record.KnownMembers {
	known := rules.MembersToRecord(in.state, in.Uptime())
	if known != nil { // the clocks are read after the uptime, so that a pause in between makes no member look older
		known.LeaseClock = in.LeaseClock()
		known.Clock = in.Clock.Now().UnixMilli()
	}
	return known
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
	elapsed := rules.TimeSinceRecord(r, in.cfg.Engine.BootID, in.now())
	uptime := in.Uptime() // after the clocks, so that a pause in between makes no member look older
	members, recent := rules.RecordedMembers(r, elapsed, uptime)

	in.mu.Lock()
	defer in.mu.Unlock()
	for recentAddress, listedAt := range recent {
		in.state.Recent.Add(recentAddress, list.Recorded, listedAt)
	}
	for _, m := range members {
		in.state.Sightings.AddRecorded(m)
	}
	for inherited := range r.Members().Inherited {
		in.state.AddInherited(inherited)
	}
	waits, ends := rules.RecordedWaits(r, elapsed, uptime)
	maps.Copy(in.state.Waits, waits)
	maps.Copy(in.state.RecordedEnds, ends)
}
