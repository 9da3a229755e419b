package replica

import "time"

const (
	// pacedRoundCount is the number of replication rounds for which the longer delays apply after a paced proposal.
	pacedRoundCount = 4
	// minPacedDelay is the minimum batching delay for paced proposers.
	minPacedDelay = 2 * time.Millisecond
	// pacedGracePeriod applies when the batching delay expires with the batch still empty. The first proposal to arrive
	// within this period starts the delay again, so that others can join its batch.
	pacedGracePeriod = 5 * time.Millisecond
	// maxRoundExcess caps one round's contribution to avgExcess, since the round may span an election.
	maxRoundExcess = 12 * time.Millisecond
)

// pacedDelays lengthens a proposalBatcher's delays so that paced proposers share a replication round. A paced proposer
// is a replica that bundles the commands of many clients, and so proposes at the pace of the rounds. Such proposers send
// their next proposals at about the same time, but later than callers that propose again immediately, so with the normal
// delays each would start its own round. The batcher's mutex guards the fields.
//
// In the benchmark, with 1,200 clients at 2,700 operations a second, this saves a fifth of the CPU of a strict operation.
type pacedDelays struct {
	isPaced    func(entry []byte) bool // Config.IsPaced; may be nil
	roundsLeft int                     // remaining rounds with the longer delays

	// avgExcess is a moving average of how much longer rounds take than the fastest recent round. It excludes network
	// distance and a slow disk, and so measures a shortage of CPU time, which more rounds would make worse.
	avgExcess, fastest time.Duration
}

func (p *pacedDelays) extendDelaysIfPaced(entry []byte) {
	if p.isPaced != nil && p.isPaced(entry) {
		p.roundsLeft = pacedRoundCount
	}
}

// recordRound updates the estimates with the duration of a completed round. fastest drifts upward, so that an old
// minimum is eventually forgotten.
func (p *pacedDelays) recordRound(took time.Duration) {
	if p.fastest += p.fastest / 1024; p.fastest == 0 || took < p.fastest {
		p.fastest = took
	}
	p.avgExcess += (min(took-p.fastest, maxRoundExcess) - p.avgExcess) / 8
	p.roundsLeft = max(p.roundsLeft-1, 0)
}

// pacedRoundWait returns how long a proposal waits at most for the round in flight to commit before it starts another,
// or 0 without paced proposers.
func (p *pacedDelays) pacedRoundWait() time.Duration {
	if p.roundsLeft == 0 {
		return 0
	}
	return 4 * p.avgExcess
}

// pacedBatchDelay returns how long the next batch stays open for recent proposers to propose again, or 0 without paced
// proposers.
func (p *pacedDelays) pacedBatchDelay() time.Duration {
	if p.roundsLeft == 0 {
		return 0
	}
	return max(minPacedDelay, p.avgExcess)
}
