package server

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// handleEntry implements role. It validates a client's entry, removes the requests that are not allowed, and queues the
// rest for proposal. Of an empty or duplicate batch, only the renewal is proposed. A replica handles no frame inline,
// so handleEntry may always block.
func (r *Replica) handleEntry(cc *clientConn, g *serverGroup, entry []byte, _ bool) error {
	var e wire.Entry
	if err := cc.decodeEntry(g, entry, &e, checkStrictCommand); err != nil {
		return err
	}
	renewalOnly := e.Batch == 0 || cc.checkDuplicate(g, e.Batch)
	// A busy client renews only through its batches. Propose a separate renewal once per TTL anyway, since that is how
	// the other replicas learn where the client is connected.
	if now := cc.srv.Age(); renewalOnly || g.Index == 0 && e.Renewal > 0 && now-cc.renewalQueuedAt > cc.hello.TTL {
		cc.renewalQueuedAt = now
		r.proposers[g.Index].enqueueRenewal(cc, e.Renewal)
	}
	if renewalOnly {
		return nil
	}
	if err := cc.checkLimits(g, &e); err != nil {
		return err
	}
	if cc.gate != nil || cc.usage.HasQuotas() || cc.limitErr != nil {
		entry = cc.filterEntry(g, entry, &e)
	}
	select {
	case cc.proposalSem <- struct{}{}:
		r.proposers[g.Index].enqueue(proposal{cc, entry})
	case <-cc.ctx.Done():
	}
	return nil
}

// checkStrictCommand rejects a command for a name that belongs to another group or to the fast tier. Such a lock could
// otherwise get two holders.
func checkStrictCommand(g *serverGroup, c *wire.Command) error {
	verb, names := Accesses(c)
	if slices.ContainsFunc(names, func(name string) bool {
		return g.srv.groupOf(name) != g || verb == link.VerbAcquire && (shard.IsFast(name) || strings.HasPrefix(name, shard.SlotPrefix))
	}) {
		return fmt.Errorf("%w: %s of something else in group %d", protocol.ErrMalformed, c.Op, g.Index)
	}
	return nil
}

// checkDuplicate reports whether a batch was already reported to the client as applied. If so, it counts a no-op batch.
func (cc *clientConn) checkDuplicate(g *serverGroup, batch uint64) bool {
	cc.srv.Mu.Lock()
	defer cc.srv.Mu.Unlock()
	if batch > cc.appliedBatch[g.Index] {
		return false
	}
	cc.countNoopBatchLocked()
	return true
}

// countNoopBatchLocked counts a batch without effect, and closes the connection after too many in a row. The caller
// must hold Env.Mu.
func (cc *clientConn) countNoopBatchLocked() {
	if cc.noopBatches++; cc.noopBatches > MaxNoopBatches {
		cc.cancel(ErrNoopBatches)
	}
}

// A proposer proposes the entries and renewals of clients to the Raft log of one group. Env.Mu guards its fields.
type proposer struct {
	*serverGroup
	renewals        map[uint64]wire.Command // the next renewal batch, by client number; nil if no flush is scheduled
	renewalTimer    *clock.Timer            // flushes the renewal batch
	renewalDeadline time.Duration           // Env.Age at which renewalTimer fires
	pending         []proposal              // entries that have not been proposed yet
	senders         int                     // the number of sendLoop goroutines
	pacer           pacer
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
	pacer.record(p.srv.Age(), &prop.conn.activeInterval[p.Index])
	delayed := pacer.shouldDelay(len(p.pending)) && (p.senders > 0 || pacer.delaying)
	if p.senders < limits.MaxInflightBatches && !delayed {
		p.startSenderLocked()
	}
}

func (p *proposer) startSenderLocked() {
	p.senders++
	p.srv.Goroutines.Go(p.sendLoop)
}

// maybeDelay is called by a sender after it has proposed a bundle. If the next bundle should wait for more entries, it
// returns true, and the sender must exit. The last sender to exit starts the delay timer.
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

// A renewalProgress holds the numbers of the last queued and the last applied renewal of a client.
type renewalProgress struct{ queued, applied uint64 }

// schedulerWaitsPerRenewal is how often a replica waits for a processor between receiving and acknowledging a renewal.
const schedulerWaitsPerRenewal = 8

// enqueueRenewal adds a client's lease renewal to the next batch, which is proposed after a delay. The first renewal on
// a connection, and a renewal that follows a lost one, shorten the delay, because the client's local lease may be about
// to expire. CPU starvation shortens it too, because the full delay leaves no slack for scheduling.
func (p *proposer) enqueueRenewal(cc *clientConn, renewal uint64) {
	srv := p.srv
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	minDelay := srv.ElectionTimeout / 20
	delay := max(protocol.RenewalBatchDelay(cc.hello.TTL, srv.ElectionTimeout)-srv.Scheduling.Slack(schedulerWaitsPerRenewal), minDelay)
	if last := &cc.renewals[p.Index]; renewal > 0 {
		if last.queued == 0 || last.applied < last.queued {
			delay = minDelay
		}
		last.queued = renewal
	}
	deadline := srv.Age() + delay
	if p.renewals == nil {
		p.renewals = make(map[uint64]wire.Command)
		p.renewalTimer, p.renewalDeadline = srv.Clock.AfterFunc(delay, p.flushRenewals), deadline
	} else if deadline < p.renewalDeadline && p.renewalTimer.Stop() {
		p.renewalTimer, p.renewalDeadline = srv.Clock.AfterFunc(delay, p.flushRenewals), deadline
	}
	renewal = max(renewal, p.renewals[cc.id.Replica].Renewal)
	p.renewals[cc.id.Replica] = wire.Command{Op: wire.Renew, Replica: cc.id.Replica, Epoch: cc.id.Epoch, Renewal: renewal}
}

// flushRenewals proposes the queued renewals.
func (p *proposer) flushRenewals() {
	srv := p.srv
	srv.Mu.Lock()
	renewals := slices.Collect(maps.Values(p.renewals))
	p.renewals = nil
	srv.local.Manager.CountRenewalsLocked(len(renewals))
	srv.Mu.Unlock()
	if !srv.TrackGoroutine() {
		return
	}
	defer srv.Goroutines.Done()
	for chunk := range slices.Chunk(renewals, limits.MaxBatchCommands) {
		p.ProposeCommands(chunk...)
	}
}
