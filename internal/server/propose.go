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

// handleEntry implements role. A replica handles no frame inline, so it may always block.
func (r *Replica) handleEntry(s *served, g *serverGroup, entry []byte, _ bool) error {
	var e wire.Entry
	if err := s.decode(g, entry, &e, checkStrictCommand); err != nil {
		return err
	}
	known := e.Batch == 0 || s.knows(g, e.Batch)
	// Of a client that always has something to say, there would be no renewal to tell others where its link is.
	if now := s.srv.Age(); known || g.Index == 0 && e.Renewal > 0 && now-s.passed > s.hello.TTL {
		s.passed = now
		r.relays[g.Index].passOn(s, e.Renewal)
	}
	if known {
		return nil
	}
	if err := s.weigh(g, &e); err != nil {
		return err
	}
	if s.gate != nil || s.usage.HasQuotas() || s.full != nil {
		entry = s.admit(g, entry, &e)
	}
	select {
	case s.under <- struct{}{}:
		r.relays[g.Index].add(relayed{s, entry})
	case <-s.ctx.Done():
	}
	return nil
}

// checkStrictCommand rejects a command about a name of another group or of the fast tier, which would get two holders.
func checkStrictCommand(g *serverGroup, c *wire.Command) error {
	verb, names := Accesses(c)
	if slices.ContainsFunc(names, func(name string) bool {
		return g.srv.groupOf(name) != g || verb == link.VerbAcquire && (shard.IsFast(name) || strings.HasPrefix(name, shard.SlotPrefix))
	}) {
		return fmt.Errorf("%w: %s of something else in group %d", protocol.ErrMalformed, c.Op, g.Index)
	}
	return nil
}

// knows reports whether a batch was applied, and the client told so.
func (s *served) knows(g *serverGroup, batch uint64) bool {
	s.srv.Mu.Lock()
	defer s.srv.Mu.Unlock()
	if batch > s.batch[g.Index] {
		return false
	}
	s.idleLocked()
	return true
}

func (s *served) idleLocked() {
	if s.idle++; s.idle > MaxIdle {
		s.end(ErrIdle)
	}
}

// A relay is what a replica has to say for clients in one group. Env.Mu guards it.
type relay struct {
	*serverGroup
	renewals map[uint64]wire.Command // for the next entry; nil if none is due
	round    *clock.Timer            // ends the gathering for that entry
	roundEnd time.Duration           // when, as Env.Age counts
	waiting  []relayed               // entries that are not proposed yet
	senders  int                     // that propose them
	pacer    pacer
}

// A relayed entry is one of a client.
type relayed struct {
	of    *served
	entry []byte
}

// add has an entry of a client proposed. Only limits.MaxInflightBatches entries are under way: what comes meanwhile is gathered, and shares
// the next one. So the log has as many entries for a thousand clients as for one.
func (g *relay) add(r relayed) {
	g.srv.Mu.Lock()
	defer g.srv.Mu.Unlock()
	g.waiting = append(g.waiting, r)
	p := &g.pacer
	p.count(g.srv.Age(), &r.of.active[g.Index])
	held := p.holdsBack(len(g.waiting)) && (g.senders > 0 || p.pausing)
	if g.senders < limits.MaxInflightBatches && !held {
		g.addSenderLocked()
	}
}

func (g *relay) addSenderLocked() {
	g.senders++
	g.srv.Goroutines.Go(g.relayAll)
}

// pauses ends the work of a sender whose bundle was applied, if the next one is to wait for more entries.
func (g *relay) pauses() bool {
	g.srv.Mu.Lock()
	defer g.srv.Mu.Unlock()
	p := &g.pacer
	if !p.holdsBack(len(g.waiting)) {
		return false
	}
	if g.senders--; g.senders > 0 || p.pausing {
		return true
	}
	if p.pausing = true; p.timer == nil {
		p.timer = g.srv.Clock.AfterFunc(p.pause(), g.endPause)
	} else {
		p.timer.Reset(p.pause())
	}
	return true
}

func (g *relay) endPause() {
	g.srv.Mu.Lock()
	defer g.srv.Mu.Unlock()
	g.pacer.pausing = false
	if len(g.waiting) > 0 && g.senders == 0 && g.srv.ErrLocked() == nil {
		g.addSenderLocked()
	}
}

// relayAll proposes what clients want in the log, until nothing waits.
func (g *relay) relayAll() {
	for {
		some := g.nextRelayed()
		if len(some) == 0 {
			return
		}
		entry := some[0].entry
		if len(some) > 1 {
			entries := make([][]byte, len(some))
			for i, r := range some {
				entries[i] = r.entry
			}
			entry = wire.AppendBundle(nil, entries)
		}
		g.ProposeEncoded(entry)
		for _, r := range some {
			<-r.of.under
		}
		if g.pauses() {
			return
		}
	}
}

// nextRelayed takes what is to be proposed next, in the order in which it came. The first one may be of any length, and
// the others have to fit in beside it: so what is short does not wait behind all that is long.
func (g *relay) nextRelayed() (some []relayed) {
	g.srv.Mu.Lock()
	defer g.srv.Mu.Unlock()
	left, bytes := g.waiting[:0], 0
	var passedOver map[*served]bool // whose order would change
	for _, r := range g.waiting {
		switch {
		case len(some) == 0:
		case len(some) == wire.MaxBundle, bytes+len(r.entry) > limits.MaxBatchBytes, passedOver[r.of]:
			if passedOver == nil {
				passedOver = make(map[*served]bool)
			}
			passedOver[r.of] = true
			left = append(left, r)
			continue
		default:
			bytes += len(r.entry)
		}
		some = append(some, r)
	}
	clear(g.waiting[len(left):])
	if g.waiting = left; len(some) == 0 {
		g.senders--
	}
	return some
}

// A passedRenewal is the last renewal of a client that a replica passed on, and the last that it saw applied.
type passedRenewal struct{ passed, applied uint64 }

// renewalWaits is how often a replica waits for a processor between the arrival of a renewal and its acknowledgement.
const renewalWaits = 8

// passOn puts the renewals of clients into one entry a round. The first renewal of a link, and one that follows a lost one,
// shorten the round: their client may have little trust left. So does starvation, since a full round leaves no time for it.
func (g *relay) passOn(s *served, renewal uint64) {
	srv := g.srv
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	shortest := srv.ElectionTimeout / 20
	round := max(protocol.RenewalBatchDelay(s.hello.TTL, srv.ElectionTimeout)-srv.Scheduling.Slack(renewalWaits), shortest)
	if last := &s.renewals[g.Index]; renewal > 0 {
		if last.passed == 0 || last.applied < last.passed {
			round = shortest
		}
		last.passed = renewal
	}
	end := srv.Age() + round
	if g.renewals == nil {
		g.renewals = make(map[uint64]wire.Command)
		g.round, g.roundEnd = srv.Clock.AfterFunc(round, g.passAll), end
	} else if end < g.roundEnd && g.round.Stop() {
		g.round, g.roundEnd = srv.Clock.AfterFunc(round, g.passAll), end
	}
	renewal = max(renewal, g.renewals[s.id.Replica].Renewal)
	g.renewals[s.id.Replica] = wire.Command{Op: wire.Renew, Replica: s.id.Replica, Epoch: s.id.Epoch, Renewal: renewal}
}

func (g *relay) passAll() {
	srv := g.srv
	srv.Mu.Lock()
	renewals := slices.Collect(maps.Values(g.renewals))
	g.renewals = nil
	srv.local.Manager.CountRenewalsLocked(len(renewals))
	srv.Mu.Unlock()
	if !srv.TrackGoroutine() {
		return
	}
	defer srv.Goroutines.Done()
	for some := range slices.Chunk(renewals, limits.MaxBatchCommands) {
		g.ProposeCommands(some...)
	}
}
