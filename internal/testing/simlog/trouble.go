package simlog

import (
	"math/rand/v2"
	"time"
)

// Trouble does one thing to the simulation.
func (s *Sim) Trouble(rng *rand.Rand, restart func(id uint64)) {
	s.Mu.Lock()
	replicas := len(s.Replicas) // restart may be under way
	s.Mu.Unlock()
	id := uint64(1 + rng.IntN(replicas))
	switch rng.IntN(12) {
	case 0:
		all := s.All(1)
		all[rng.IntN(len(all))].MoveLeader()
	case 1:
		s.Cut(id)
	case 2:
		s.Cut(id, 1+id%uint64(replicas))
	case 3:
		s.Pause(id, true)
	case 4:
		// Its renewals are applied, but it sees that late, and can send no more.
		s.Pause(id, true)
		time.Sleep(400 * time.Millisecond)
		s.Mute(id, true)
		time.Sleep(time.Duration(rng.IntN(600)) * time.Millisecond)
		s.Pause(id, false)
		time.Sleep(30 * time.Millisecond)
		s.Cut(id)
		time.Sleep(1200 * time.Millisecond)
	case 5:
		s.Mute(id, true)
	case 6:
		restart(id)
	case 7, 8:
		s.AlterAll(func(s *Sim) {
			s.Faults = Faults{Drop: 0.05, Duplicate: 0.2, Late: 0.1, Snapshot: 0.2, Delay: 20 * time.Millisecond}
		})
	case 9:
		s.AlterAll(func(s *Sim) { s.Faults = Faults{} })
	default:
		s.Heal()
	}
}
