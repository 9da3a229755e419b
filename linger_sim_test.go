package quorumlock

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/testenv"
)

// lingering is the script of a seed in which most locks linger, are asked for again by the same caller
// soon after, and have lock delays too.
func lingering(seed uint64) *script {
	s := newScript(seed)
	rng := rand.New(rand.NewPCG(seed, 77))
	id := 100_000
	var more []step
	for i := range s.steps {
		x := &s.steps[i]
		if x.Do != "acquire" || len(x.Names) != 1 || x.Mode == "counted" {
			continue
		}
		if rng.IntN(4) > 0 {
			x.Mode, x.MaxHold, x.MinHold, x.Linger = "", 0, 0, []int{60, 400, 1000, 5000}[rng.IntN(4)]
			x.Delay = []int{0, 0, 400}[rng.IntN(3)]
			own := rng.IntN(4)
			x.Names, x.On = []string{soakNames[own]}, uint64(1+own%3)
			if rng.IntN(8) == 0 { // another replica wants it
				x.On = 1 + x.On%3
			}
			if rng.IntN(4) > 0 {
				x.Session = 0
			}
		}
		if x.Linger == 0 {
			continue
		}
		at := x.At
		for range rng.IntN(6) {
			y := *x
			id++
			at += 1 + y.Keep + rng.IntN(60)
			y.ID, y.At, y.Keep = id, at, rng.IntN(4)*rng.IntN(120)
			more = append(more, y)
			switch rng.IntN(12) {
			case 0:
				more = append(more, step{At: at + rng.IntN(50), Do: "force", ID: id, On: 1 + rng.Uint64N(3), For: 500})
			case 1:
				more = append(more, step{At: at + rng.IntN(50), Do: "downgrade", ID: id, For: 500})
			case 2:
				more = append(more, step{At: at + rng.IntN(50), Do: "value", ID: id, For: 500})
			case 3:
				more = append(more, step{At: at + rng.IntN(50), Do: "hand over", ID: id, For: 500})
			case 4:
				more = append(more, step{At: at + rng.IntN(50), Do: "validate", ID: id, For: 500})
			}
		}
	}
	s.steps = append(s.steps, more...)
	for i := range s.steps {
		s.steps[i].At += 3000 // the feature level has risen by then
	}
	slices.SortStableFunc(s.steps, func(a, b step) int { return a.At - b.At })
	return s
}

// The simulation with scripts in which most locks linger: those of TestSimulation rarely grant from memory.
func TestSimulationOfLingeringLocks(t *testing.T) {
	did, before := map[string]int{}, fromMemory.Load()
	playSeeds(t, testenv.Sized(12, 3), 2*time.Second, func(t *testing.T, seed uint64) (steps int) {
		for what, n := range judge(t, lingering(seed)) {
			did[what] += n
			steps += n
		}
		return steps
	})
	t.Logf("steps: %v; %d grants from memory", did, fromMemory.Load()-before)
}
