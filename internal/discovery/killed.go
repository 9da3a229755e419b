package discovery

import "slices"

// This file detects the rolling update of a program that exits without Shutdown. Its last old instances hand over no
// votes, so they must not be the quorum.

// updateKilledLocked records the proven members that have stopped without Shutdown beside a newcomer. It returns how
// many of them have left the list, and so will not restart.
func (in *Instance) updateKilledLocked(s situation) (delisted int) {
	f := &in.following
	if !slices.Concat(s.members, s.candidates).has(instanceInfo.isNewcomer) {
		f.killed = nil
		return 0
	}
	killed := slices.Clone(f.killed)
	for _, m := range s.members {
		c := in.contacts[m.address]
		if (m.silent || m.ended) && m.isProven() && c != nil && c.report != nil && !c.report.Leaving && !slices.Contains(killed, m.address) {
			killed = append(killed, m.address)
		}
	}
	killed = slices.DeleteFunc(killed, func(address string) bool { return in.reportFromLocked(address) != nil })
	f.killed = killed[max(len(killed)-maxReplicas, 0):]
	for _, address := range f.killed {
		if !in.list.has(address) {
			delisted++
		}
	}
	return delisted
}
