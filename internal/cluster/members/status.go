package members

import (
	"fmt"
	"maps"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// AddStatus adds the voters and the related warnings to s, and returns the health. It does not block on a stalled disk.
func (m *Monitor) AddStatus(s *locktype.Status) health.Report {
	o := m.observeWithQuorum()
	p, r := o.Replica, health.Assess(o)
	s.Voters, s.Unreachable = maps.Clone(p.Voters), maps.Clone(p.Unreachable)
	for _, risk := range m.risks(p.Observation) {
		s.Warnings = append(s.Warnings, risk.message)
	}
	s.Warnings = append(s.Warnings, p.Warnings...)
	switch own, stall := m.Delays.Local(), m.Delays.diskStall(p.Lag); {
	case stall > 0 && r.Cause != health.DiskStalled:
		s.Warnings = append(s.Warnings, health.DescribeStall(m.dir, stall))
	case m.Delays.SlowerThanPeer() && own.Scheduling < proc.StarvationThreshold && own.Sync >= proc.StarvationThreshold:
		s.Warnings = append(s.Warnings, fmt.Sprintf("the disk of this replica is much slower than another's: a sync takes %v", proc.RoundForDisplay(own.Sync)))
	}
	return r
}
