package session

import (
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// maxSpareCommands is for how many commands a batch to a slot has room that the next one uses.
	maxSpareCommands = 256
	// maxPending is how many acquires, and how many calls and openings of sessions, wait
	// here to be sent before more are refused with ErrBusy. Releases are never refused:
	// there are no more of them than the cluster has granted.
	maxPending = 1 << 17
)

// A proposer is what this process says to the cluster, in numbered batches. Calls
// that are under way at one moment share a batch, which is one log entry. A batch
// is sent until it is known to have been applied, and the state machine applies
// each number once and in order, so a command is never lost, repeated or
// overtaken.
type proposer struct {
	urgent   []wire.Command // what gives something back: it goes first, and is never withdrawn
	asks     []wire.Command // calls, and openings of sessions
	acquires []*claim
	last     uint64            // number of the last batch made
	sent     map[uint64]*batch // batches under way
	spare    *batch            // that a caller sent, and that was applied: the next one uses its room
	wake     func()            // is called when there is something to send
	onSettle func(*batch)      // is told of each batch that settle has ended; may be nil

	// What was withdrawn before it was sent stays in its queue until it is half of it,
	// so that to withdraw takes no search.
	unwanted                     func(*wire.Command) bool // whether nobody waits for it any more
	idleAsks, idleAcquires       int                      // how many of each queue were withdrawn
	said, packed, applied, owing uint64                   // urgent commands, ever: see owe
	progress                     chan struct{}            // if a caller waits: closed when a batch was applied
}

func (s *proposer) prepare(wake func(), unwanted func(*wire.Command) bool) {
	s.sent = make(map[uint64]*batch)
	s.wake, s.unwanted = wake, unwanted
}

// say queues a command that gives something back. But for a release, for which its
// caller waits, and a start, it does so for a call that returns before it is applied.
func (s *proposer) say(c wire.Command) {
	s.addUrgent(c)
	s.wake()
}

// addUrgent is like say, but leaves it to the caller to dispatch.
func (s *proposer) addUrgent(c wire.Command) {
	s.urgent = append(s.urgent, c)
	s.said++
	if c.Op != wire.Release && c.Op != wire.Start {
		s.owe()
	}
}

// owe notes that calls have returned although not all was applied that was said for them.
// Whoever looks next in this process waits for it: see Flush.
func (s *proposer) owe() { s.owing = s.said }

// ask queues a command that its caller may withdraw until it is sent.
func (s *proposer) ask(c wire.Command) {
	s.asks = append(s.asks, c)
	s.wake()
}

// withdrawAsk is called when a command that was not sent has become unwanted.
func (s *proposer) withdrawAsk() {
	s.idleAsks++
	if 2*s.idleAsks > len(s.asks) {
		s.asks = sweep(s.asks, func(c wire.Command) bool { return s.unwanted(&c) })
		s.idleAsks = 0
	}
}

// withdrawAcquire is called when a claim that was not sent is gone.
func (s *proposer) withdrawAcquire() {
	s.idleAcquires++
	if 2*s.idleAcquires > len(s.acquires) {
		s.acquires = sweep(s.acquires, func(c *claim) bool { return c.state() != claimAsked })
		s.idleAcquires = 0
	}
}

// asking is how many calls and openings wait to be sent, and acquiring how many acquires.
func (s *proposer) asking() int { return len(s.asks) - s.idleAsks }

func (s *proposer) acquiring() int { return len(s.acquires) - s.idleAcquires }

func (s *proposer) empty() bool { return len(s.urgent) == 0 && s.asking() == 0 && s.acquiring() == 0 }

// next makes the next batch, or nil if there is nothing to say. Nothing overtakes what it
// needs: an opening goes before the acquires of its session.
func (s *proposer) next() *batch {
	b := s.spare
	if s.spare = nil; b == nil {
		b = new(batch)
	}
	*b = batch{number: s.last + 1, commands: b.commands[:0]}
	if most := min(len(s.urgent)+len(s.asks)+len(s.acquires), limits.MaxBatchCommands); cap(b.commands) < most {
		b.commands = make([]wire.Command, 0, most)
	}
	bytes := 0
	full := func() bool { return len(b.commands) >= limits.MaxBatchCommands || bytes >= limits.MaxBatchBytes }
	add := func(c wire.Command) {
		bytes += len(c.Name) + len(c.Owner)
		if m := c.Extras; m != nil {
			bytes += len(m.Value) + len(m.By) + len(m.Reason)
		}
		b.commands = append(b.commands, c)
	}
	taken := 0
	for ; taken < len(s.urgent) && !full(); taken++ {
		add(s.urgent[taken])
	}
	s.urgent = behind(s.urgent, taken)
	s.packed += uint64(taken)

	for taken = 0; taken < len(s.asks) && !full(); taken++ {
		if s.unwanted(&s.asks[taken]) {
			s.idleAsks = max(s.idleAsks-1, 0)
			continue
		}
		add(s.asks[taken])
	}
	s.asks = behind(s.asks, taken)
	b.urgent = len(b.commands)

	for taken = 0; taken < len(s.acquires) && !full(); taken++ {
		c := s.acquires[taken]
		if !c.sendLocked(b.number) {
			s.idleAcquires = max(s.idleAcquires-1, 0)
			continue
		}
		b.commands = append(b.commands, c.command())
		bytes += c.size()
	}
	s.acquires = behind(s.acquires, taken)
	if len(b.commands) == 0 {
		s.spare = b
		return nil
	}
	b.through = s.packed
	s.last = b.number
	s.sent[b.number] = b
	return b
}

// alone makes a batch of one command, ahead of all that are queued.
func (s *proposer) alone(c wire.Command) *batch {
	s.last++
	b := &batch{number: s.last, commands: []wire.Command{c}, urgent: 1, through: s.packed, settled: make(chan struct{})}
	s.sent[b.number] = b
	return b
}

// settle ends a batch's sending.
func (s *proposer) settle(number uint64) {
	if b := s.sent[number]; b != nil {
		delete(s.sent, number)
		if b.settled != nil {
			close(b.settled)
		} else if cap(b.commands) <= maxSpareCommands { // who has sent it needs it no more
			s.spare = b
		}
		s.applied = max(s.applied, b.through)
		if s.progress != nil {
			close(s.progress)
			s.progress = nil
		}
		if s.onSettle != nil {
			s.onSettle(b)
		}
	}
}

// A batch is a batch under way.
type batch struct {
	speaker        sessions.ID // the incarnation that made it
	number         uint64
	commands       []wire.Command
	urgent         int           // how many of them are no acquires: the first ones
	through        uint64        // how many urgent commands are in it and in those before it
	made           time.Duration // when: see Env.Age
	tried, counted bool          // sent before; counted by stats
	settled        chan struct{} // closed once it is known to have been applied; nil for one that a caller sends
}

// sweep takes out of a queue what nobody wants, and gives back the room if little is left.
func sweep[E any](queue []E, unwanted func(E) bool) []E {
	queue = slices.DeleteFunc(queue, unwanted)
	if cap(queue) > limits.MaxBatchCommands && cap(queue) > 4*len(queue) {
		return slices.Clone(queue)
	}
	return queue
}

// behind returns what of a queue comes behind its first n. It keeps nothing of these,
// and of an emptied queue the room, if that is no more than a batch needs: so the last of
// a long one go into a room of their own first.
func behind[E any](queue []E, n int) []E {
	clear(queue[:n])
	switch left := queue[n:]; {
	case len(left) > limits.MaxBatchCommands:
		return left
	case len(left) > 0:
		return slices.Clone(left)
	case cap(queue) > limits.MaxBatchCommands:
		return nil
	}
	return queue[:0]
}
