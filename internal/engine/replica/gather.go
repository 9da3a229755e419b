package replica

import (
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

const (
	// maxRoundWait is how long a proposal waits for the round before it, at most.
	maxRoundWait = 2 * time.Millisecond
	// maxBatchDelay is how long a round waits for others after the one before it, at most.
	maxBatchDelay = time.Millisecond
)

// A proposalBatcher hands proposals to the engine of the replica that leads their group. A round of
// the engine costs its messages, syncs and wake-ups on every replica, however many entries it
// has. So a proposal that arrives while a round is under way waits, and all that wait make the next
// round. Those whose proposals a round has brought are likely to come again at once, so if there
// were several, the next one gives them half the time that the last one took.
type proposalBatcher struct {
	propose func([]raftpb.Entry) // must not call the gatherer

	mu         sync.Mutex
	pending    []raftpb.Entry
	roundTag   uint64      // number of the last proposal of the round under way; 0 without one
	roundSize  int         // how many proposals it has
	roundStart time.Time   // when it did
	prevDemand int         // how many proposals the last round had and met
	expected   int         // without a round: how many proposals the next one waits for,
	deadline   time.Time   // and until when
	timer      *time.Timer // runs while something waits

	pacedRounds
}

func (b *proposalBatcher) add(e raftpb.Entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pending = append(b.pending, e)
	b.recordProposal(e.Cmd[1+tagLen:])
	wait := max(maxRoundWait, b.roundWait())
	if b.roundTag == 0 {
		if len(b.pending) < b.expected {
			if batchDelay := b.pacedBatchDelay(); len(b.pending) == 1 && batchDelay > 0 && time.Since(b.deadline) < maxPacedGap {
				b.deadline = time.Now().Add(batchDelay)
			}
			wait = time.Until(b.deadline)
		} else {
			wait = 0
		}
	}
	switch {
	case wait <= 0:
		b.flushLocked()
	case len(b.pending) == 1:
		b.scheduleFlushLocked(wait)
	}
}

// scheduleFlushLocked begins a round after d at the latest. g.mu is held.
func (b *proposalBatcher) scheduleFlushLocked(d time.Duration) {
	if b.timer == nil {
		b.timer = time.AfterFunc(d, b.onTimeout)
		return
	}
	b.timer.Reset(d)
}

// flushLocked begins a round with what waits. g.mu is held.
func (b *proposalBatcher) flushLocked() {
	b.roundSize, b.roundStart = len(b.pending), time.Now()
	b.roundTag = binary.BigEndian.Uint64(b.pending[b.roundSize-1].Cmd[1:])
	b.propose(b.pending)
	b.pending = nil // the engine has it
	if b.timer != nil {
		b.timer.Stop()
	}
}

// onCommitted is told the numbers of proposals that were committed, in log order: with the last
// one of a round all of it is.
func (b *proposalBatcher) onCommitted(tags []uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.roundTag == 0 || !slices.Contains(tags, b.roundTag) {
		return
	}
	now := time.Now()
	b.recordRound(now.Sub(b.roundStart))
	batchDelay := min(now.Sub(b.roundStart)/2, maxBatchDelay)
	demand := b.roundSize + len(b.pending)
	if len(b.pending) < max(demand, b.prevDemand) {
		batchDelay = max(batchDelay, b.pacedBatchDelay())
	}
	b.roundTag, b.expected, b.prevDemand, b.deadline = 0, max(demand, b.prevDemand), demand, now.Add(batchDelay)
	switch {
	case len(b.pending) == 0:
	case batchDelay > 0:
		b.scheduleFlushLocked(batchDelay)
	default:
		b.flushLocked()
	}
}

// onTimeout gives up waiting for others, or for a round that is slow or was lost with its leader.
func (b *proposalBatcher) onTimeout() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.pending) > 0 {
		b.flushLocked()
	}
}

// newEntry is what the engine makes of a command that was proposed to it. It wants a key, by which
// it would look for who waits.
func (s *shard) newEntry(cmd []byte) raftpb.Entry {
	return raftpb.Entry{Type: raftpb.EncodedEntry, ClientID: s.session.ClientID, Key: 1, Cmd: cmd}
}

// proposeBatch hands entries to the engine in one message, as if a follower had forwarded them: so they
// are appended and sent together.
func (s *shard) proposeBatch(entries []raftpb.Entry) {
	s.r.deliver(raftpb.MessageBatch{
		DeploymentId: s.r.transport.deploymentID,
		BinVer:       raftio.TransportBinVersion,
		Requests:     []raftpb.Message{{Type: raftpb.Propose, ShardID: s.id, From: s.r.id, To: s.r.id, Entries: entries}},
	})
}
