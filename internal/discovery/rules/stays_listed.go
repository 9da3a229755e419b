package rules

import (
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
)

// While an address stays listed, every founding needs the acceptance of a process there, which erases the record first. So
// the record itself proves that its cluster was not replaced. See docs/design/discovery-restarts.md, "Where the list keeps the address".

// UnknownNamespace says why StaysListed cannot work on this machine.
const UnknownNamespace = "Options.StaysListed has no effect: the kernel does not identify network namespaces, which Linux does from 5.14 on"

// doubtStaysListed says why some answer may have lacked the address since the replica ran, or returns "".
func doubtStaysListed(s *state.State, p *state.Resumption) string {
	switch {
	case !s.StaysListed:
		return "Options.StaysListed is not set"
	case s.NetNamespace == 0:
		return UnknownNamespace
	case s.Listing == nil || s.Listing.Since > p.LeaseClock:
		return "Options.StaysListed does not apply: nothing shows that the address stayed listed. That is normal after Shutdown, " +
			"and at the first restart with the option. Otherwise check that the discovery list keeps the address of a crashed process"
	case p.LeaseClock-s.Listing.Since < s.List.AnswerAge():
		return fmt.Sprintf("Options.StaysListed does not apply: the instance had been listed for less than %v, so a cached answer may have lacked it", s.List.AnswerAge())
	}
	return ""
}

// staysListedObstacle says why StaysListed does not allow the resumption now, or returns "".
func staysListedObstacle(s *state.State, now state.Time, p *state.Resumption) string {
	if doubt := doubtStaysListed(s, p); doubt != "" {
		return doubt
	}
	hasBackup := func(r *report.Report) bool { return r.WantsRestore && s.List.Has(r.Address) }
	if wantsRestore(s) || s.FindReport(now, hasBackup) != nil { // all may have been restarted for that
		return "an instance has Options.Restore"
	}

	// The rest matters only if the option was set by mistake.
	knowsOtherCluster := func(r *report.Report) bool {
		followsOther := r.FollowsOtherThan(p.Cluster)
		resumesOther := r.Recorded != "" && r.Recorded != p.Cluster.ID
		return s.List.Has(r.Address) && (followsOther || resumesOther)
	}
	if r := s.FindReport(now, knowsOtherCluster); r != nil {
		return r.Name() + " knows another cluster"
	}
	isPending := func(address string) bool {
		peer := s.Peers[address]
		return address != s.Address() && (peer == nil || peer.TriedAt == 0)
	}
	patience := s.Times.Response + now.HandshakeSlack // a dead machine never answers
	if now.Uptime-p.ListedAt < patience && slices.ContainsFunc(s.List.Addresses, isPending) {
		return "the other instances have had no time to answer"
	}
	return ""
}
