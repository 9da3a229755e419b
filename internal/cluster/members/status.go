package members

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// statusWait is how long Status waits for a write of the record of the peers, which blocks that record's readers.
const statusWait = 50 * time.Millisecond

// A clusterView is the part of Status that depends on the record of the peers.
type clusterView struct {
	health      locktype.Health
	voters      map[uint64]string
	unreachable map[uint64]error
	risks       []risk
}

// AddStatus fills in the health, the voters and the warnings about them. It does not wait for a disk that hangs.
func (mon *Monitor) AddStatus(s *locktype.Status) {
	v, ok := mon.currentView()
	if !ok {
		v = mon.lastView()
	}
	s.Health, s.Voters, s.Unreachable = v.health, v.voters, v.unreachable
	for _, risk := range v.risks {
		s.Warnings = append(s.Warnings, risk.what)
	}
	s.Warnings = append(s.Warnings, mon.local.Host().Warnings()...)
	switch own, stall := mon.Delays.Own(), mon.Delays.stall(); {
	case stall > 0 && s.Health.Level != locktype.HealthNoMajority: // whose summary is a warning already
		s.Warnings = append(s.Warnings, mon.stallText(stall))
	case mon.Delays.Slow() && own.Scheduling < proc.StarvedAbove && own.Sync >= proc.StarvedAbove:
		s.Warnings = append(s.Warnings, fmt.Sprintf("the disk of this replica is much slower than another's: a sync takes %v", proc.RoundDelay(own.Sync)))
	}
}

// currentView reads the view in a goroutine of its own, and gives up on it if the disk is what it waits for.
func (mon *Monitor) currentView() (clusterView, bool) {
	if blocked := mon.blockedView.Load(); blocked != nil && !proc.IsClosed(*blocked) {
		return clusterView{}, false
	}
	var v clusterView
	done := make(chan struct{})
	go func() {
		defer close(done)
		voters := maps.Clone(mon.local.Engine(0).Members())
		v = clusterView{mon.health(), voters, mon.local.Host().Unreachable(), mon.risks(voters)}
	}()
	check := mon.Clock.Timer(statusWait)
	defer check.Stop()
	for {
		select {
		case <-done:
			return v, true
		case <-check.C:
		}
		if mon.local.Host().PendingWrite() >= statusWait/2 {
			mon.blockedView.Store(&done)
			return clusterView{}, false
		}
		check.Reset(statusWait)
	}
}

// lastView is derived from the last health, which the log's poll keeps recent.
func (mon *Monitor) lastView() clusterView {
	v := clusterView{health: locktype.Health{Level: locktype.HealthStarting}, voters: make(map[uint64]string), unreachable: make(map[uint64]error)}
	if last := mon.lastHealth.Load(); last != nil {
		v.health = *last
		v.health.Replicas = slices.Clone(last.Replicas)
	}
	for _, r := range v.health.Replicas {
		if v.voters[r.ID] = r.Address; r.Err != nil {
			v.unreachable[r.ID] = r.Err
		}
	}
	if !mon.markFailed(&v.health) {
		mon.blameDisk(&v.health)
	}
	return v
}
