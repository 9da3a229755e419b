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
	// gatherTime is how long a proposal waits for the round before it, at most.
	gatherTime = 2 * time.Millisecond
	// companyTime is how long a round waits for others after the one before it, at most.
	companyTime = time.Millisecond
)

// A gatherer hands proposals to the engine of the replica that leads their group. A round of
// the engine costs its messages, syncs and wake-ups on every replica, however many entries it
// has. So a proposal that arrives while a round is under way waits, and all that wait make the next
// round. Those whose proposals a round has brought are likely to come again at once, so if there
// were several, the next one gives them half the time that the last one took.
type gatherer struct {
	propose func([]raftpb.Entry) // must not call the gatherer

	mu       sync.Mutex
	waiting  []raftpb.Entry
	round    uint64      // number of the last proposal of the round under way; 0 without one
	size     int         // how many proposals it has
	began    time.Time   // when it did
	before   int         // how many proposals the last round had and met
	expected int         // without a round: how many proposals the next one waits for,
	until    time.Time   // and until when
	late     *time.Timer // runs while something waits

	pacedRounds
}

func (g *gatherer) add(e raftpb.Entry) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting = append(g.waiting, e)
	g.notePaced(e.Cmd[1+tagLen:])
	wait := max(gatherTime, g.roundWait())
	if g.round == 0 {
		if len(g.waiting) < g.expected {
			if company := g.pacedCompany(); len(g.waiting) == 1 && company > 0 && time.Since(g.until) < pacedGap {
				g.until = time.Now().Add(company)
			}
			wait = time.Until(g.until)
		} else {
			wait = 0
		}
	}
	switch {
	case wait <= 0:
		g.beginLocked()
	case len(g.waiting) == 1:
		g.waitLocked(wait)
	}
}

// waitLocked begins a round after d at the latest. g.mu is held.
func (g *gatherer) waitLocked(d time.Duration) {
	if g.late == nil {
		g.late = time.AfterFunc(d, g.expire)
		return
	}
	g.late.Reset(d)
}

// beginLocked begins a round with what waits. g.mu is held.
func (g *gatherer) beginLocked() {
	g.size, g.began = len(g.waiting), time.Now()
	g.round = binary.BigEndian.Uint64(g.waiting[g.size-1].Cmd[1:])
	g.propose(g.waiting)
	g.waiting = nil // the engine has it
	if g.late != nil {
		g.late.Stop()
	}
}

// committed is told the numbers of proposals that were committed, in log order: with the last
// one of a round all of it is.
func (g *gatherer) committed(numbers []uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.round == 0 || !slices.Contains(numbers, g.round) {
		return
	}
	now := time.Now()
	g.timeRound(now.Sub(g.began))
	company := min(now.Sub(g.began)/2, companyTime)
	met := g.size + len(g.waiting)
	if len(g.waiting) < max(met, g.before) {
		company = max(company, g.pacedCompany())
	}
	g.round, g.expected, g.before, g.until = 0, max(met, g.before), met, now.Add(company)
	switch {
	case len(g.waiting) == 0:
	case company > 0:
		g.waitLocked(company)
	default:
		g.beginLocked()
	}
}

// expire gives up waiting for others, or for a round that is slow or was lost with its leader.
func (g *gatherer) expire() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.waiting) > 0 {
		g.beginLocked()
	}
}

// entry is what the engine makes of a command that was proposed to it. It wants a key, by which
// it would look for who waits.
func (s *shard) entry(cmd []byte) raftpb.Entry {
	return raftpb.Entry{Type: raftpb.EncodedEntry, ClientID: s.session.ClientID, Key: 1, Cmd: cmd}
}

// give hands entries to the engine in one message, as if a follower had forwarded them: so they
// are appended and sent together.
func (s *shard) give(entries []raftpb.Entry) {
	s.r.deliver(raftpb.MessageBatch{
		DeploymentId: s.r.carrier.deployment,
		BinVer:       raftio.TransportBinVersion,
		Requests:     []raftpb.Message{{Type: raftpb.Propose, ShardID: s.id, From: s.r.id, To: s.r.id, Entries: entries}},
	})
}
