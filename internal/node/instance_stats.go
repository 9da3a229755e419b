package node

import "github.com/quorumlock/quorumlock/locktype"

func (in *Instance) addStats(s *locktype.Stats) {
	in.Client.addStats(s)
	s.Foundings, s.Founded = in.discovery.Foundings()
	if h := in.hosted(); h != nil {
		r := h.node.Stats()
		s.Applies, s.Syncs, s.Expiries, s.MemberChanges = r.Applies, r.Syncs, r.Expiries, r.MemberChanges
		s.SlotsOwned, s.Links, s.PassedOn, s.Hosted = r.SlotsOwned, r.Links, r.PassedOn, r.Hosted
	}
}
