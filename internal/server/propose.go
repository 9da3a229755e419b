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

// propose proposes an entry of the client, once. The client repeats it until it hears of its effects.
func (s *served) propose(g *serverGroup, entry []byte) error {
	if s.caller.Replica { // which asks for nothing that it may not
		return s.proposeHere(g, entry)
	}
	var e wire.Entry
	if err := wire.DecodeEntry(entry, &e); err != nil {
		return fmt.Errorf("%w: %w", protocol.ErrMalformed, err)
	}
	if err := s.check(g, entry, &e); err != nil {
		return err
	}
	if s.srv.cfg.Slot != nil { // nothing to gather for, or to wait for
		if err := s.weigh(g, &e); err != nil {
			return err
		}
		if s.full != nil {
			entry = s.admit(g, entry, &e)
		}
		return s.proposeHere(g, entry)
	}
	known := e.Batch == 0 || s.knows(g, e.Batch)
	// Of a client that always has something to say, there would be no renewal to tell others where its link is.
	if now := s.srv.Age(); known || g.Index == 0 && e.Renewal > 0 && now-s.passed > s.hello.TTL {
		s.passed = now
		g.passOn(s, e.Renewal)
	}
	if known {
		return nil
	}
	if err := s.weigh(g, &e); err != nil {
		return err
	}
	if s.gate != nil || s.tally.quotas != nil || s.full != nil {
		entry = s.admit(g, entry, &e)
	}
	select {
	case s.under <- struct{}{}:
		g.relay(relayed{s, entry})
	case <-s.ctx.Done():
	}
	return nil
}

// check returns what is wrong with an entry that a client wants in the log.
func (s *served) check(g *serverGroup, entry []byte, e *wire.Entry) error {
	switch {
	case e.Replica != s.id.Replica || e.Epoch != s.id.Epoch:
		return fmt.Errorf("%w: it speaks as %d.%d", protocol.ErrMalformed, e.Replica, e.Epoch)
	case wire.VersionOf(entry) > g.Level():
		return fmt.Errorf("%w: entry of version %d", protocol.ErrMalformed, wire.VersionOf(entry))
	case e.At < -1<<45 || e.At >= 1<<47: // the years 855 to 6429: whoever reads is told it in JSON, which has none beyond 9999
		return fmt.Errorf("%w: entry with the time %d", protocol.ErrMalformed, e.At)
	case e.Batch == 0 && len(e.Commands) > 0, len(e.Commands) > limits.MaxBatchCommands, len(entry) > limits.MaxClientEntry:
		return fmt.Errorf("%w: batch %d of %d commands, %d bytes", protocol.ErrMalformed, e.Batch, len(e.Commands), len(entry))
	}
	for i := range e.Commands {
		if c := &e.Commands[i]; !protocol.ClientMayPropose(s.id.Replica, c) && !(s.caller.Replica && (c.Op == wire.Revoke || c.Op == wire.Evict)) {
			return fmt.Errorf("%w: no client may %s", protocol.ErrMalformed, c.Op)
		} else if own := s.srv.cfg.Slot; own != nil && !own.takes(c) {
			return fmt.Errorf("%w: %s of something else in slot %d", protocol.ErrMalformed, c.Op, own.Slot)
		} else if own == nil && !g.takes(c) {
			return fmt.Errorf("%w: %s of something else in group %d", protocol.ErrMalformed, c.Op, g.Index)
		}
	}
	return nil
}

// takes reports whether a group is to hear a command of a client. A name that is granted elsewhere would have two holders.
func (g *serverGroup) takes(c *wire.Command) bool {
	verb, names := Accesses(c)
	return !slices.ContainsFunc(names, func(name string) bool {
		return g.srv.groupOf(name) != g || verb == link.VerbAcquire && (shard.IsFast(name) || strings.HasPrefix(name, shard.SlotPrefix))
	})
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

// proposeHere applies an entry in a slot.
func (s *served) proposeHere(g *serverGroup, entry []byte) error {
	if !s.impatient {
		return s.here(func() error { return s.srv.cfg.Slot.Log.Propose(s.ctx, entry) })
	}
	return s.here(func() error { return s.srv.cfg.Slot.Log.TryPropose(entry) })
}

// here tells the client of the effects of what apply does, without waking anybody.
func (s *served) here(apply func() error) error {
	s.srv.Mu.Lock()
	writes := !s.writing
	s.writing = true
	s.srv.Mu.Unlock()
	err := apply()
	s.entries.Notify()
	if writes {
		s.writeFor(4)
	}
	return err
}

// A relay is what a replica has to say for clients in one group. Env.Mu guards it.
type relay struct {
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

// relay has an entry of a client proposed. Only limits.Window entries are under way: what comes meanwhile is gathered, and shares
// the next one. So the log has as many entries for a thousand clients as for one.
func (g *serverGroup) relay(r relayed) {
	g.srv.Mu.Lock()
	defer g.srv.Mu.Unlock()
	g.clients.waiting = append(g.clients.waiting, r)
	p := &g.clients.pacer
	p.count(g.srv.Age(), &r.of.active[g.Index])
	held := p.holdsBack(len(g.clients.waiting)) && (g.clients.senders > 0 || p.pausing)
	if g.clients.senders < limits.Window && !held {
		g.addSenderLocked()
	}
}

func (g *serverGroup) addSenderLocked() {
	g.clients.senders++
	g.srv.Goroutines.Go(g.relayAll)
}

// pauses ends the work of a sender whose bundle was applied, if the next one is to wait for more entries.
func (g *serverGroup) pauses() bool {
	g.srv.Mu.Lock()
	defer g.srv.Mu.Unlock()
	p := &g.clients.pacer
	if !p.holdsBack(len(g.clients.waiting)) {
		return false
	}
	if g.clients.senders--; g.clients.senders > 0 || p.pausing {
		return true
	}
	if p.pausing = true; p.timer == nil {
		p.timer = g.srv.Clock.AfterFunc(p.pause(), g.endPause)
	} else {
		p.timer.Reset(p.pause())
	}
	return true
}

func (g *serverGroup) endPause() {
	g.srv.Mu.Lock()
	defer g.srv.Mu.Unlock()
	g.clients.pacer.pausing = false
	if len(g.clients.waiting) > 0 && g.clients.senders == 0 && g.srv.ErrLocked() == nil {
		g.addSenderLocked()
	}
}

// relayAll proposes what clients want in the log, until nothing waits.
func (g *serverGroup) relayAll() {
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
func (g *serverGroup) nextRelayed() (some []relayed) {
	g.srv.Mu.Lock()
	defer g.srv.Mu.Unlock()
	left, bytes := g.clients.waiting[:0], 0
	var passedOver map[*served]bool // whose order would change
	for _, r := range g.clients.waiting {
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
	clear(g.clients.waiting[len(left):])
	if g.clients.waiting = left; len(some) == 0 {
		g.clients.senders--
	}
	return some
}

// A passedRenewal is the last renewal of a client that a replica passed on, and the last that it saw applied.
type passedRenewal struct{ passed, applied uint64 }

// renewalWaits is how often a replica waits for a processor between the arrival of a renewal and its acknowledgement.
const renewalWaits = 8

// passOn puts the renewals of clients into one entry a round. The first renewal of a link, and one that follows a lost one,
// shorten the round: their client may have little trust left. So does starvation, since a full round leaves no time for it.
func (g *serverGroup) passOn(s *served, renewal uint64) {
	srv := g.srv
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	shortest := srv.ElectionTimeout / 20
	round := max(protocol.RenewalRound(s.hello.TTL, srv.ElectionTimeout)-srv.Scheduling.Allowance(renewalWaits), shortest)
	if last := &s.renewals[g.Index]; renewal > 0 {
		if last.passed == 0 || last.applied < last.passed {
			round = shortest
		}
		last.passed = renewal
	}
	end := srv.Age() + round
	if g.clients.renewals == nil {
		g.clients.renewals = make(map[uint64]wire.Command)
		g.clients.round, g.clients.roundEnd = srv.Clock.AfterFunc(round, g.passAll), end
	} else if end < g.clients.roundEnd && g.clients.round.Stop() {
		g.clients.round, g.clients.roundEnd = srv.Clock.AfterFunc(round, g.passAll), end
	}
	renewal = max(renewal, g.clients.renewals[s.id.Replica].Renewal)
	g.clients.renewals[s.id.Replica] = wire.Command{Op: wire.Renew, Replica: s.id.Replica, Epoch: s.id.Epoch, Renewal: renewal}
}

func (g *serverGroup) passAll() {
	srv := g.srv
	srv.Mu.Lock()
	renewals := slices.Collect(maps.Values(g.clients.renewals))
	g.clients.renewals = nil
	srv.local.Holder.CountRenewalsLocked(len(renewals))
	srv.Mu.Unlock()
	if !srv.Enter() {
		return
	}
	defer srv.Goroutines.Done()
	for some := range slices.Chunk(renewals, limits.MaxBatchCommands) {
		g.ProposeCommands(some...)
	}
}
