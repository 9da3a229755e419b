package replica

import "time"

const (
	// pacedRoundCount is the number of rounds for which the longer delays apply after a paced proposal.
	pacedRoundCount = 4
	// minPacedDelay is the minimum batching delay for paced proposers. proposalBatcher counts the delay from the commit
	// of the previous round. It counts the delay anew from the next proposal, if that arrives no later than maxPacedGap
	// after the delay has expired.
	minPacedDelay, maxPacedGap = 2 * time.Millisecond, 5 * time.Millisecond
	// maxCongestion caps one round's contribution to the congestion estimate, since the round may span an election.
	maxCongestion = 12 * time.Millisecond
)

// pacedRounds lengthens a proposalBatcher's delays so that paced proposers share a replication round. A paced proposer
// is a replica that bundles the commands of many clients and pauses after each round. Such proposers send their next
// proposals at about the same time, but later than callers that propose again immediately, so with the normal delays
// each would start its own round. The batcher's mutex guards the fields.
type pacedRounds struct {
	isPaced    func(entry []byte) bool // Config.IsPaced; may be nil
	roundsLeft int                     // remaining rounds with the longer delays

	// congestion is a moving average of how much longer rounds take than the fastest recent round. It excludes network
	// distance and a slow disk, and so measures a shortage of CPU time, which more rounds would make worse.
	congestion, fastest time.Duration
}

func (p *pacedRounds) detectPacedProposal(entry []byte) {
	if p.isPaced != nil && p.isPaced(entry) {
		p.roundsLeft = pacedRoundCount
	}
}

// recordRound updates the estimates with the duration of a completed round. fastest drifts upward, so that an old
// minimum is eventually forgotten.
func (p *pacedRounds) recordRound(took time.Duration) {
	if p.fastest += p.fastest / 1024; p.fastest == 0 || took < p.fastest {
		p.fastest = took
	}
	p.congestion += (min(took-p.fastest, maxCongestion) - p.congestion) / 8
	p.roundsLeft = max(p.roundsLeft-1, 0)
}

// pacedRoundWait returns how long a proposal may wait for the round in flight, or 0 without paced proposers.
func (p *pacedRounds) pacedRoundWait() time.Duration {
	if p.roundsLeft == 0 {
		return 0
	}
	return 4 * p.congestion
}

// pacedBatchDelay returns how long the next batch stays open for recent proposers to propose again, or 0 without paced
// proposers.
func (p *pacedRounds) pacedBatchDelay() time.Duration {
	if p.roundsLeft == 0 {
		return 0
	}
	return max(minPacedDelay, p.congestion)
}
