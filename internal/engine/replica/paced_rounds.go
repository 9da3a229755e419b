package replica

import "time"

const (
	// pacedMemory is for how many rounds a paced proposal counts.
	pacedMemory = 4
	// pacedTime is how long a round waits for paced proposers at least, and pacedGap how late the first of them may come.
	pacedTime, pacedGap = 2 * time.Millisecond, 5 * time.Millisecond
	// maxCongestion bounds the delay of one round, which may have met an election.
	maxCongestion = 12 * time.Millisecond
)

// pacedRounds say how much longer a gatherer waits while replicas propose the bundles of many clients. They pause after each
// round, so they come at about the same moment, but later than callers in a closed loop. The gatherer's mutex guards them.
type pacedRounds struct {
	isPaced func(entry []byte) bool // may be nil
	left    int                     // rounds for which the last paced proposal counts

	// congestion is by how much rounds take longer than the fastest. Distance and a slow disk do not count, and a shortage
	// of processor time does. More rounds would only add to that.
	congestion, fastest time.Duration
}

func (p *pacedRounds) notePaced(entry []byte) {
	if p.isPaced != nil && p.isPaced(entry) {
		p.left = pacedMemory
	}
}

func (p *pacedRounds) timeRound(took time.Duration) {
	if p.fastest += p.fastest / 1024; p.fastest == 0 || took < p.fastest {
		p.fastest = took
	}
	p.congestion += (min(took-p.fastest, maxCongestion) - p.congestion) / 8
	p.left = max(p.left-1, 0)
}

// roundWait is how long a proposal waits for the round before it, or 0.
func (p *pacedRounds) roundWait() time.Duration {
	if p.left == 0 {
		return 0
	}
	return 4 * p.congestion
}

// pacedCompany is how long a round waits for the proposers of the last ones, or 0.
func (p *pacedRounds) pacedCompany() time.Duration {
	if p.left == 0 {
		return 0
	}
	return max(pacedTime, p.congestion)
}
