package simlog

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// heardDelays are what a replica was told of another's delays, and when.
type heardDelays struct {
	raft.Delays
	at time.Time
}

// ReportDelays tells all replicas that can hear this one at once.
func (h host) ReportDelays(d raft.Delays) {
	r := h[0]
	r.sim.Mu.Lock()
	defer r.sim.Mu.Unlock()
	if !r.Connected() || r.Mute || r.Unreporting {
		return
	}
	for _, other := range r.sim.Replicas {
		if other.Connected() {
			if other.delays == nil {
				other.delays = make(map[uint64]heardDelays)
			}
			other.delays[r.Id] = heardDelays{d, time.Now()}
		}
	}
}

func (h host) Lag() raft.Lag {
	r := h[0]
	r.sim.Mu.Lock()
	defer r.sim.Mu.Unlock()
	all := make(map[uint64]raft.DelayReport)
	for id, d := range r.delays {
		all[id] = raft.DelayReport{Delays: d.Delays, Age: time.Since(d.at)}
	}
	return raft.Lag{Delays: all}
}

// Synced tells a replica that a write to its log took so long.
func (s *Sim) Synced(id uint64, took time.Duration) {
	s.Mu.Lock()
	tell := s.Replicas[id].ev.OnLogWrite
	s.Mu.Unlock()
	tell(took)
}
