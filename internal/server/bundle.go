package server

import (
	"cmp"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/pipeline"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A proposer proposes the entries and lease renewals of clients to the Raft log of one group. It combines several
// client entries into one Raft log entry, called a bundle. srv.Mu guards its fields.
type proposer struct {
	*serverGroup                            // provides srv, and Index, the number of the group
	pendingRenewals map[uint64]wire.Command // lease renewals to propose together, by client number; nil if no flush is scheduled
	renewalTimer    *clock.Timer            // flushes the renewals
	renewalDeadline time.Duration           // the uptime at which renewalTimer fires
	pending         []clientEntry           // client entries that have not been proposed yet
	senders         int                     // the number of sendLoop goroutines
	window          pipeline.Window         // admits further bundles on a long path
}

// A clientEntry is one encoded batch of commands from a client.
type clientEntry struct {
	conn  *clientConn
	entry []byte
}

// enqueue queues a client's entry for proposal. The client entries that arrive while bundles are in flight share the
// next bundle. The limit on bundles in flight is the same as that on the replica's own batches. So a thousand clients
// cause no more log entries than its own callers.
func (p *proposer) enqueue(queued clientEntry) {
	p.srv.Mu.Lock()
	defer p.srv.Mu.Unlock()
	p.pending = append(p.pending, queued)
	if p.maySendLocked(p.senders) {
		p.senders++
		p.srv.Goroutines.Go(p.sendLoop)
	}
}

// maySendLocked reports whether a bundle may be proposed beside the given number, and if so records that one is.
func (p *proposer) maySendLocked(inFlight int) bool {
	now := p.srv.Uptime()
	if len(p.pending) == 0 || inFlight >= limits.MaxInflightBatches && !p.window.Due(now, inFlight) {
		return false
	}
	p.window.Sent(now)
	return true
}

// senderStays is called by a sender after each bundle. If it reports false, the sender must exit.
func (p *proposer) senderStays() bool {
	p.srv.Mu.Lock()
	defer p.srv.Mu.Unlock()
	stays := p.maySendLocked(p.senders - 1)
	if !stays {
		p.senders--
	}
	return stays
}

// sendLoop proposes bundles until no entry is pending or the window is full.
func (p *proposer) sendLoop() {
	for {
		bundle := p.nextBundle()
		if len(bundle) == 0 {
			return
		}
		proposal := bundle[0].entry
		if len(bundle) > 1 {
			entries := make([][]byte, len(bundle))
			for i, queued := range bundle {
				entries[i] = queued.entry
			}
			proposal = wire.AppendBundle(nil, entries)
		}
		p.ProposeEncoded(proposal)
		p.window.Sample(p.srv.Uptime(), func() time.Duration { return p.srv.local.RoundTrip(p.Index) })
		for _, queued := range bundle {
			<-queued.conn.proposalSem // releases the permit that the client's connection took for this entry
		}
		if !p.senderStays() {
			return
		}
	}
}

// nextBundle removes and returns the next entries to propose, in arrival order. It always takes the first entry, whose
// size does not count. It skips a later entry that does not fit, and continues with the rest, so that small entries do
// not wait behind all the large ones. If nothing is pending, the calling sender must exit.
func (p *proposer) nextBundle() (bundle []clientEntry) {
	p.srv.Mu.Lock()
	defer p.srv.Mu.Unlock()
	remaining, bytes, now := p.pending[:0], 0, p.srv.Uptime()
	var skipped map[*clientConn]bool // clients with a skipped entry, which their later entries must not overtake
	for _, queued := range p.pending {
		switch {
		case len(bundle) == 0:
		case len(bundle) == wire.MaxBundle, bytes+len(queued.entry) > limits.MaxBatchBytes, skipped[queued.conn]:
			if skipped == nil {
				skipped = make(map[*clientConn]bool)
			}
			skipped[queued.conn], queued.conn.skippedAt = true, cmp.Or(queued.conn.skippedAt, now)
			remaining = append(remaining, queued)
			continue
		default:
			bytes += len(queued.entry)
		}
		queued.conn.backlogDelay, queued.conn.skippedAt = now-cmp.Or(queued.conn.skippedAt, now), 0
		bundle = append(bundle, queued)
	}
	clear(p.pending[len(remaining):])
	if p.pending = remaining; len(bundle) == 0 {
		p.senders--
	}
	return bundle
}
