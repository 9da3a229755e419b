package server

import (
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A proposer proposes the entries and renewals of clients to the Raft log of one group. Env.Mu guards its fields.
type proposer struct {
	*serverGroup
	renewals        map[uint64]wire.Command // the next renewal batch, by client number; nil if no flush is scheduled
	renewalTimer    *clock.Timer            // flushes the renewal batch
	renewalDeadline time.Duration           // Env.Uptime at which renewalTimer fires
	pending         []proposal              // entries that have not been proposed yet
	senders         int                     // the number of sendLoop goroutines
	pacer           pacer                   // delays proposals under load, so that more entries share one
}

// A proposal is an encoded entry from a client.
type proposal struct {
	conn  *clientConn
	entry []byte
}

// enqueue queues a client's entry for proposal. At most limits.MaxInflightBatches log entries are in flight, and the
// client entries that arrive meanwhile share the next one, called a bundle. So a thousand clients cause no more log
// entries than one client.
func (p *proposer) enqueue(prop proposal) {
	p.srv.Mu.Lock()
	defer p.srv.Mu.Unlock()
	p.pending = append(p.pending, prop)
	pacer := &p.pacer
	pacer.record(p.srv.Uptime(), &prop.conn.activeInterval[p.Index])
	delayed := pacer.shouldDelay(len(p.pending)) && (p.senders > 0 || pacer.delaying)
	if p.senders < limits.MaxInflightBatches && !delayed {
		p.startSenderLocked()
	}
}

func (p *proposer) startSenderLocked() {
	p.senders++
	p.srv.Goroutines.Go(p.sendLoop)
}

// maybeDelay reports whether the next bundle should wait for more entries. A sender calls it after each bundle, and
// must exit if it returns true. The last sender to exit starts the delay timer.
func (p *proposer) maybeDelay() bool {
	p.srv.Mu.Lock()
	defer p.srv.Mu.Unlock()
	pacer := &p.pacer
	if !pacer.shouldDelay(len(p.pending)) {
		return false
	}
	if p.senders--; p.senders > 0 || pacer.delaying {
		return true
	}
	if pacer.delaying = true; pacer.timer == nil {
		pacer.timer = p.srv.Clock.AfterFunc(pacer.delay(), p.endDelay)
	} else {
		pacer.timer.Reset(pacer.delay())
	}
	return true
}

func (p *proposer) endDelay() {
	p.srv.Mu.Lock()
	defer p.srv.Mu.Unlock()
	p.pacer.delaying = false
	if len(p.pending) > 0 && p.senders == 0 && p.srv.ErrLocked() == nil {
		p.startSenderLocked()
	}
}

// sendLoop proposes bundles until no entry is pending or the pacer delays the next bundle.
func (p *proposer) sendLoop() {
	for {
		bundle := p.nextBundle()
		if len(bundle) == 0 {
			return
		}
		entry := bundle[0].entry
		if len(bundle) > 1 {
			entries := make([][]byte, len(bundle))
			for i, prop := range bundle {
				entries[i] = prop.entry
			}
			entry = wire.AppendBundle(nil, entries)
		}
		p.ProposeEncoded(entry)
		for _, prop := range bundle {
			<-prop.conn.proposalSem
		}
		if p.maybeDelay() {
			return
		}
	}
}

// nextBundle removes and returns the next entries to propose, in arrival order. The first entry may have any size, and
// the others must fit within the bundle's limits, so small entries do not wait behind all the large ones. If nothing is
// pending, the calling sender must exit.
func (p *proposer) nextBundle() (bundle []proposal) {
	p.srv.Mu.Lock()
	defer p.srv.Mu.Unlock()
	remaining, bytes := p.pending[:0], 0
	var skipped map[*clientConn]bool // clients with a skipped entry, which their later entries must not overtake
	for _, prop := range p.pending {
		switch {
		case len(bundle) == 0:
		case len(bundle) == wire.MaxBundle, bytes+len(prop.entry) > limits.MaxBatchBytes, skipped[prop.conn]:
			if skipped == nil {
				skipped = make(map[*clientConn]bool)
			}
			skipped[prop.conn] = true
			remaining = append(remaining, prop)
			continue
		default:
			bytes += len(prop.entry)
		}
		bundle = append(bundle, prop)
	}
	clear(p.pending[len(remaining):])
	if p.pending = remaining; len(bundle) == 0 {
		p.senders--
	}
	return bundle
}
