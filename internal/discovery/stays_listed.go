package discovery

import (
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// While an address stays listed, every founding needs the acceptance of a process there, which erases the record first. So
// the record itself proves that its cluster was not replaced. See docs/design/discovery.md, "Where the list keeps the address".

const unknownNamespace = "Options.StaysListed has no effect: the kernel does not identify network namespaces, which Linux does from 5.14 on"

// inheritListingLocked continues the listing of the former process, which may be nil.
func (in *Instance) inheritListingLocked(former *dir.Listing) {
	e := &in.cfg.Engine
	wasUnlisted := in.list.Addresses != nil // an earlier answer has not given this process its address
	switch {
	case former == nil || !e.StaysListed || wasUnlisted:
	case former.NetNamespace != e.NetNamespace:
		in.Log.Warn("Options.StaysListed does not apply to this restart: the process has a new network namespace, so its address may have left the list")
	default:
		in.listing = former
	}
}

// updateListingLocked takes in the latest answer.
func (in *Instance) updateListingLocked() {
	switch e := &in.cfg.Engine; {
	case !in.list.Has(in.address):
		in.listing = nil
	case in.listing == nil && e.StaysListed && e.NetNamespace != 0:
		in.listing = &dir.Listing{NetNamespace: e.NetNamespace, Since: in.LeaseClock()}
	}
}

// doubtStaysListedLocked says why some answer may have lacked the address since the replica ran, or returns "".
func (in *Instance) doubtStaysListedLocked(p *resumption) string {
	switch e := &in.cfg.Engine; {
	case !e.StaysListed:
		return "Options.StaysListed is not set"
	case e.NetNamespace == 0:
		return unknownNamespace
	case in.listing == nil || in.listing.Since > p.LeaseClock:
		return "Options.StaysListed does not apply: nothing shows that the address stayed listed. That is normal after Shutdown, " +
			"and at the first restart with the option. Otherwise check that the discovery list keeps the address of a crashed process"
	case p.LeaseClock-in.listing.Since < in.list.AnswerAge():
		return fmt.Sprintf("Options.StaysListed does not apply: the instance had been listed for less than %v, so a cached answer may have lacked it", in.list.AnswerAge())
	}
	return ""
}

// staysListedObstacleLocked says why StaysListed does not allow the resumption now, or returns "".
func (in *Instance) staysListedObstacleLocked(p *resumption) string {
	if doubt := in.doubtStaysListedLocked(p); doubt != "" {
		return doubt
	}
	wantsRestore := func(r *report.Report) bool { return r.WantsRestore && in.list.Has(r.Address) }
	if in.wantsRestoreLocked() || in.findReportLocked(wantsRestore) != nil { // all may have been restarted for that
		return "an instance has Options.Restore"
	}

	// The rest matters only if the option was set by mistake.
	knowsOtherCluster := func(r *report.Report) bool {
		followsOther := r.FollowsOtherThan(p.Cluster)
		resumesOther := r.Recorded != "" && r.Recorded != p.Cluster.ID
		return in.list.Has(r.Address) && (followsOther || resumesOther)
	}
	if r := in.findReportLocked(knowsOtherCluster); r != nil {
		return r.Name() + " knows another cluster"
	}
	isPending := func(address string) bool {
		c := in.contacts[address]
		return address != in.address && (c == nil || c.triedAt == 0)
	}
	patience := in.times.Response + in.Scheduling.Slack(raft.GoroutineWakeupsPerHandshake) // a dead machine never answers
	if in.Uptime()-p.listedAt < patience && slices.ContainsFunc(in.list.Addresses, isPending) {
		return "the other instances have had no time to answer"
	}
	return ""
}
