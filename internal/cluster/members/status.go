package members

import (
	"fmt"
	"maps"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// diskStallCheckInterval is how often AddStatus checks for a stalled disk while it waits to read the peer store, the
// engine's on-disk record of the other replicas. A write to that store blocks its readers, so AddStatus stops waiting
// if a write is stuck.
const diskStallCheckInterval = 50 * time.Millisecond

// AddStatus adds the voters and the related warnings to s, and returns the health. It does not block on a stalled disk.
func (m *Monitor) AddStatus(s *locktype.Status) health.Report {
	o, ok := m.tryObserve()
	if !ok {
		o = *m.lastObserved.Load()
		p := *o.Replica
		o.Replica, o.Now, o.Err, p.Lag = &p, m.Clock.Now().Round(0), m.Err(), m.Delays.lag()
	}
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

// tryObserve observes in a separate goroutine. It returns false if that, or an earlier one, is blocked on the disk.
func (m *Monitor) tryObserve() (health.Observation, bool) {
	if blocked := m.blockedReadDone.Load(); blocked != nil && !proc.IsClosed(*blocked) {
		return health.Observation{}, false
	}
	var o health.Observation
	done := make(chan struct{})
	go func() {
		defer close(done)
		o = m.observeWithQuorum()
	}()
	ticker := m.Clock.Ticker(diskStallCheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-done:
			return o, true
		case <-ticker.C:
		}
		if m.local.Lag().PendingWrite >= diskStallCheckInterval/2 {
			m.blockedReadDone.Store(&done)
			return health.Observation{}, false
		}
	}
}
