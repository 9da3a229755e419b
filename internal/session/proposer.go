package session

import (
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// maxSpareCommands bounds the capacity of a batch that is kept for reuse. Only an inline batch, which is sent on a
	// caller's goroutine instead of a sender goroutine, is reused.
	maxSpareCommands = 256
	// maxPending limits the length of the queues proposer.acquires and proposer.calls. A command that finds its queue
	// full fails with ErrBusy. Releases are never rejected, since the number of grants bounds them.
	maxPending = 1 << 17
)

// A proposer packs this process's commands for one Raft group into batches with consecutive numbers. Concurrent
// commands share a batch, which becomes one log entry. A batch is retransmitted until it is known to be applied, and
// the state machine applies each batch number once and in order, so a command is never lost, duplicated or reordered.
// Manager.Mu guards the proposer.
//
// Commands wait for a batch in one of three queues: urgent, calls and acquires. An unsent command is withdrawn if its
// caller stops waiting.
type proposer struct {
	urgent     []wire.Command // releases, cancels and the like; they are sent first and never withdrawn
	calls      []wire.Command // request-response commands other than acquires, such as opening a session
	acquires   []*lockRequest
	lastBatch  uint64            // number of the last batch created
	inFlight   map[uint64]*batch // batches in flight, by number
	spareBatch *batch            // an applied inline batch, whose memory the next batch reuses
	wakeSender func()            // starts a sender goroutine for the queued commands
	onAck      func(*batch)      // called for each acknowledged batch; may be nil

	// Withdrawn commands stay in their queue until they make up half of it, so that a withdrawal needs no search.
	isWithdrawn                       func(*wire.Command) bool // reports whether a command's caller has stopped waiting
	withdrawnCalls, withdrawnAcquires int                      // number of withdrawn commands in each queue

	// Running counts of the urgent commands that were enqueued, put in a batch, and applied. Group.Flush waits until
	// urgentApplied reaches flushTarget.
	urgentEnqueued, urgentBatched, urgentApplied, flushTarget uint64
	progress                                                  proc.Broadcast // notified when a batch is acknowledged
}

func (p *proposer) init(wakeSender func(), isWithdrawn func(*wire.Command) bool) {
	p.inFlight = make(map[uint64]*batch)
	p.wakeSender, p.isWithdrawn = wakeSender, isWithdrawn
}

// enqueueUrgent queues a command ahead of calls and acquires. The caller of a command such as a Cancel returns before
// it is applied, yet later reads in this process must see its result. Reads call Flush first, so enqueueUrgent makes
// Flush wait for the command.
//
// There are two exceptions. The caller of a Release waits for the result itself. A ConfirmGrant only tells the cluster
// to start counting the maximum hold time.
func (p *proposer) enqueueUrgent(c wire.Command) {
	p.enqueueUrgentWithoutSending(c)
	p.wakeSender()
}

// enqueueUrgentWithoutSending is like enqueueUrgent, but does not call wakeSender. The caller must see that the batch
// is sent.
func (p *proposer) enqueueUrgentWithoutSending(c wire.Command) {
	p.urgent = append(p.urgent, c)
	p.urgentEnqueued++
	if c.Op != wire.Release && c.Op != wire.ConfirmGrant {
		p.raiseFlushTarget()
	}
}

// raiseFlushTarget makes Flush wait for all urgent commands queued so far. It is called when a caller returns before
// its commands are applied, so that later reads in this process see them.
func (p *proposer) raiseFlushTarget() { p.flushTarget = p.urgentEnqueued }

// enqueueCall queues a command that its caller may withdraw until it is sent.
func (p *proposer) enqueueCall(c wire.Command) {
	p.calls = append(p.calls, c)
	p.wakeSender()
}

// recordWithdrawnCall records that an unsent call or session open was withdrawn.
func (p *proposer) recordWithdrawnCall() {
	p.withdrawnCalls++
	if 2*p.withdrawnCalls > len(p.calls) {
		p.calls = compactQueue(p.calls, func(c wire.Command) bool { return p.isWithdrawn(&c) })
		p.withdrawnCalls = 0
	}
}

// recordWithdrawnAcquire records that an unsent lock request was withdrawn.
func (p *proposer) recordWithdrawnAcquire() {
	p.withdrawnAcquires++
	if 2*p.withdrawnAcquires > len(p.acquires) {
		p.acquires = compactQueue(p.acquires, func(req *lockRequest) bool { return req.state() != requestUnsent })
		p.withdrawnAcquires = 0
	}
}

// queuedCalls returns the number of calls and session opens that wait for a batch.
func (p *proposer) queuedCalls() int { return len(p.calls) - p.withdrawnCalls }

// queuedAcquires returns the number of lock requests that wait for a batch.
func (p *proposer) queuedAcquires() int { return len(p.acquires) - p.withdrawnAcquires }

// queued returns the number of all commands that wait for a batch.
func (p *proposer) queued() int { return len(p.urgent) + p.queuedCalls() + p.queuedAcquires() }

func (p *proposer) empty() bool { return p.queued() == 0 }

// next builds the next batch, or returns nil if nothing is queued. Urgent commands come first, then calls, then
// acquires, so a session's open precedes its acquires.
func (p *proposer) next() *batch {
	b := p.spareBatch
	if p.spareBatch = nil; b == nil {
		b = new(batch)
	}
	*b = batch{number: p.lastBatch + 1, commands: b.commands[:0]}
	if most := min(len(p.urgent)+len(p.calls)+len(p.acquires), limits.MaxBatchCommands); cap(b.commands) < most {
		b.commands = make([]wire.Command, 0, most)
	}
	bytes := 0
	full := func() bool { return len(b.commands) >= limits.MaxBatchCommands || bytes >= limits.MaxBatchBytes }
	add := func(c wire.Command) {
		bytes += len(c.Name) + len(c.Owner)
		if x := c.Extras; x != nil {
			bytes += len(x.Value) + len(x.By) + len(x.Reason)
		}
		b.commands = append(b.commands, c)
	}
	taken := 0
	for ; taken < len(p.urgent) && !full(); taken++ {
		add(p.urgent[taken])
	}
	p.urgent = dropFront(p.urgent, taken)
	p.urgentBatched += uint64(taken)

	for taken = 0; taken < len(p.calls) && !full(); taken++ {
		if p.isWithdrawn(&p.calls[taken]) {
			p.withdrawnCalls = max(p.withdrawnCalls-1, 0)
			continue
		}
		add(p.calls[taken])
	}
	p.calls = dropFront(p.calls, taken)
	b.numNonAcquires = len(b.commands)

	for taken = 0; taken < len(p.acquires) && !full(); taken++ {
		c := p.acquires[taken]
		if !c.markSentLocked(b.number) {
			p.withdrawnAcquires = max(p.withdrawnAcquires-1, 0)
			continue
		}
		b.commands = append(b.commands, c.command())
		bytes += c.size()
	}
	p.acquires = dropFront(p.acquires, taken)
	if len(b.commands) == 0 {
		p.spareBatch = b
		return nil
	}
	b.urgentThrough, b.bytes = p.urgentBatched, bytes
	p.lastBatch = b.number
	p.inFlight[b.number] = b
	return b
}

// singleBatch builds a batch of one command, ahead of all queued commands.
func (p *proposer) singleBatch(c wire.Command) *batch {
	p.lastBatch++
	b := &batch{number: p.lastBatch, commands: []wire.Command{c}, numNonAcquires: 1, urgentThrough: p.urgentBatched, applied: make(chan struct{})}
	p.inFlight[b.number] = b
	return b
}

// ack records that a batch was applied, which stops its retransmission.
func (p *proposer) ack(number uint64) {
	if b := p.inFlight[number]; b != nil {
		delete(p.inFlight, number)
		if b.applied != nil {
			close(b.applied)
		} else if cap(b.commands) <= maxSpareCommands { // an inline batch, which its caller no longer uses
			p.spareBatch = b
		}
		p.urgentApplied = max(p.urgentApplied, b.urgentThrough)
		p.progress.Notify()
		if p.onAck != nil {
			p.onAck(b)
		}
	}
}

// A batch is a numbered group of commands that is proposed as one log entry.
type batch struct {
	incarnation        sessions.ID // the incarnation (run) of this process that created the batch
	number             uint64
	commands           []wire.Command
	bytes              int           // approximate size of the names and values in commands
	numNonAcquires     int           // number of leading commands that are not acquires
	urgentThrough      uint64        // number of urgent commands in this batch and all earlier ones
	createdAt          time.Duration // creation time, as the node's uptime
	attempted, counted bool          // attempted: sent at least once; counted: included in the statistics
	sent, skipped      bool          // with sendConfig.keepOrder, of the latest attempt: passed to the backend; arrived ahead of its predecessor
	applied            chan struct{} // closed once the batch is known to be applied; nil for an inline batch (see send.go)
}

// compactQueue removes the unwanted elements from a queue, and shrinks its capacity if few remain.
func compactQueue[E any](queue []E, unwanted func(E) bool) []E {
	queue = slices.DeleteFunc(queue, unwanted)
	if cap(queue) > limits.MaxBatchCommands && cap(queue) > 4*len(queue) {
		return slices.Clone(queue)
	}
	return queue
}

// dropFront removes the first n elements of a queue and clears them for the garbage collector. A short queue must not
// pin a large array. So an emptied queue keeps its array only if the capacity is at most one batch. A remainder of at
// most one batch is copied to a new slice, because a reslice could report a small capacity and still pin a large array.
func dropFront[E any](queue []E, n int) []E {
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
