package simtest

import (
	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
)

// OpenListed opens a replica whose Options.Peers are the addresses of the initial members. Discovery needs TCP, so the disk
// must have its id already: that of an initial member, or one from Roster.Admit.
func (s *Sim) OpenListed(d simlog.Disk, address string, change func(*quorumlock.Options)) (*quorumlock.Node, error) {
	o := s.Options(d.Replica)
	o.ReplicaID, o.Members, o.Join, o.Address = 0, nil, false, address
	for id := range s.Peers.InitialMembers {
		o.Peers = append(o.Peers, simlog.Address(id+1))
	}
	probe.SkipGrace(&o)
	change(&o)
	probe.SetOpener(&o, s.opener)
	s.Mount(d, address)
	probe.Overrides(&o).StoredID = d.Replica
	return quorumlock.Open(o)
}
