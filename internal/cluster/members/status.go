package members

import (
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// diskStallCheckInterval is how often AddStatus checks for a stalled disk while it waits to read the peer store, the
// engine's on-disk record of the other replicas. A write to that store blocks its readers, so AddStatus stops waiting
// if a write is stuck.
const diskStallCheckInterval = 50 * time.Millisecond

// A clusterView is the part of Status that is read from the peer store.
type clusterView struct {
	health      locktype.Health
	voters      map[uint64]string
	unreachable map[uint64]error
	risks       []risk
	warnings    []string
}

// AddStatus adds the health, the voters and the related warnings to s. It does not block on a stalled disk.
func (m *Monitor) AddStatus(s *locktype.Status) {
	v, ok := m.currentView()
	if !ok {
		v = m.cachedView()
	}
	s.Health, s.Voters, s.Unreachable = v.health, v.voters, v.unreachable
	for _, risk := range v.risks {
		s.Warnings = append(s.Warnings, risk.message)
	}
	s.Warnings = append(s.Warnings, v.warnings...)
	switch ownDelays, stall := m.Delays.Local(), m.Delays.diskStall(); {
	case stall > 0 && s.Health.Level != locktype.HealthNoMajority: // at that level the health summary already warns
		s.Warnings = append(s.Warnings, m.stallMessage(stall))
	case m.Delays.SlowerThanPeer() && ownDelays.Scheduling < proc.StarvationThreshold && ownDelays.Sync >= proc.StarvationThreshold:
		// The disk is the cause, not the CPU. The same threshold applies to both delays.
		s.Warnings = append(s.Warnings, fmt.Sprintf("the disk of this replica is much slower than another's: a sync takes %v", proc.RoundForDisplay(ownDelays.Sync)))
	}
}

// currentView reads the view in a separate goroutine. It returns false if that read, or an earlier one, is blocked on
// the disk.
func (m *Monitor) currentView() (clusterView, bool) {
	if blocked := m.blockedReadDone.Load(); blocked != nil && !proc.IsClosed(*blocked) {
		return clusterView{}, false
	}
	var v clusterView
	done := make(chan struct{})
	go func() {
		defer close(done)
		o := m.local.Observation()
		v = clusterView{m.health(), o.Voters, o.Unreachable, m.risks(o), o.Warnings}
	}()
	timer := m.Clock.Timer(diskStallCheckInterval)
	defer timer.Stop()
	for {
		select {
		case <-done:
			return v, true
		case <-timer.C:
		}
		if writeAge := m.local.Lag().PendingWrite; writeAge >= diskStallCheckInterval/2 {
			m.blockedReadDone.Store(&done)
			return clusterView{}, false
		}
		timer.Reset(diskStallCheckInterval)
	}
}

// cachedView builds a view from the last computed health, which a background loop keeps up to date by calling Poll.
func (m *Monitor) cachedView() clusterView {
	v := clusterView{health: locktype.Health{Level: locktype.HealthStarting}, voters: make(map[uint64]string), unreachable: make(map[uint64]error)}
	if last := m.lastHealth.Load(); last != nil {
		v.health = *last
		v.health.Replicas = slices.Clone(last.Replicas)
	}
	for _, r := range v.health.Replicas {
		if v.voters[r.ID] = r.Address; r.Err != nil {
			v.unreachable[r.ID] = r.Err
		}
	}
	if !m.markFailedIfStopped(&v.health) {
		m.markIfDiskStalled(&v.health)
	}
	return v
}
