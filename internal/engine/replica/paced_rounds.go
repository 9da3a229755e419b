package replica

import "time"

const (
	// pacedRoundCount is for how many rounds a paced proposal counts.
	pacedRoundCount = 4
	// minPacedDelay is how long a round waits for paced proposers at least, and maxPacedGap how late the first of them may come.
	minPacedDelay, maxPacedGap = 2 * time.Millisecond, 5 * time.Millisecond
	// maxCongestion bounds the delay of one round, which may have met an election.
	maxCongestion = 12 * time.Millisecond
)

// pacedRounds say how much longer a gatherer waits while replicas propose the bundles of many clients. They pause after each
// round, so they come at about the same moment, but later than callers in a closed loop. The gatherer's mutex guards them.
type pacedRounds struct {
	isPaced    func(entry []byte) bool // may be nil
	roundsLeft int                     // rounds for which the last paced proposal counts

	// congestion is by how much rounds take longer than the fastest. Distance and a slow disk do not count, and a shortage
	// of processor time does. More rounds would only add to that.
	congestion, fastest time.Duration
}

func (p *pacedRounds) recordProposal(entry []byte) {
	if p.isPaced != nil && p.isPaced(entry) {
		p.roundsLeft = pacedRoundCount
	}
}

func (p *pacedRounds) recordRound(took time.Duration) {
	if p.fastest += p.fastest / 1024; p.fastest == 0 || took < p.fastest {
		p.fastest = took
	}
	p.congestion += (min(took-p.fastest, maxCongestion) - p.congestion) / 8
	p.roundsLeft = max(p.roundsLeft-1, 0)
}

// roundWait is how long a proposal waits for the round before it, or 0.
func (p *pacedRounds) roundWait() time.Duration {
	if p.roundsLeft == 0 {
		return 0
	}
	return 4 * p.congestion
}

// pacedBatchDelay is how long a round waits for the proposers of the last ones, or 0.
func (p *pacedRounds) pacedBatchDelay() time.Duration {
	if p.roundsLeft == 0 {
		return 0
	}
	return max(minPacedDelay, p.congestion)
}
