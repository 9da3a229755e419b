package machine

import "github.com/quorumlock/quorumlock/internal/state/lockfsm"

// answerRounds is the number of rounds within which a caller proposes again if it only waited for its last result.
const answerRounds = 8

// recentCallers notices the batches of processes that the last rounds of the log have not woken. It is not part of the state.
type recentCallers struct {
	round     uint32
	lastRound [1024]uint32 // by process number; processes that share an element only hide each other
	sawNew    bool
}

func (c *recentCallers) observe(effects []lockfsm.Effect) {
	for i := range effects {
		if e := &effects[i]; e.Kind == lockfsm.BatchApplied {
			last := &c.lastRound[e.Session.Replica%uint64(len(c.lastRound))]
			c.sawNew, *last = c.sawNew || c.round-*last > answerRounds, c.round
		}
	}
}

// endRound reports whether the round had a batch of such a process.
func (c *recentCallers) endRound() (sawNew bool) {
	sawNew, c.sawNew = c.sawNew, false
	c.round++
	return sawNew
}
