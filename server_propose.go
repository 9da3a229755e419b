package quorumlock

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// propose proposes an entry of the client, once. The client repeats it until it hears of its effects.
func (s *served) propose(g *serverGroup, entry []byte) error {
	if s.caller.Replica { // which asks for nothing that it may not
		return s.proposeHere(g, entry)
	}
	var e wire.Entry
	if err := wire.DecodeEntry(entry, &e); err != nil {
		return fmt.Errorf("%w: %w", errLink, err)
	}
	if err := s.check(g, entry, &e); err != nil {
		return err
	}
	if s.n.cfg.slot != nil { // nothing to gather for, or to wait for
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
	if now := s.n.age(); known || g.index == 0 && e.Renewal > 0 && now-s.passed > s.hello.TTL {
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
		return fmt.Errorf("%w: it speaks as %d.%d", errLink, e.Replica, e.Epoch)
	case wire.VersionOf(entry) > g.level():
		return fmt.Errorf("%w: entry of version %d", errLink, wire.VersionOf(entry))
	case e.At < -1<<45 || e.At >= 1<<47: // the years 855 to 6429: whoever reads is told it in JSON, which has none beyond 9999
		return fmt.Errorf("%w: entry with the time %d", errLink, e.At)
	case e.Batch == 0 && len(e.Commands) > 0, len(e.Commands) > maxBatchCommands, len(entry) > maxClientEntry:
		return fmt.Errorf("%w: batch %d of %d commands, %d bytes", errLink, e.Batch, len(e.Commands), len(entry))
	}
	for i := range e.Commands {
		if c := &e.Commands[i]; !ofClient(s.id.Replica, c) && !(s.caller.Replica && (c.Op == wire.Revoke || c.Op == wire.Evict)) {
			return fmt.Errorf("%w: no client may %s", errLink, c.Op)
		} else if own := s.n.cfg.slot; own != nil && !own.takes(c) {
			return fmt.Errorf("%w: %s of something else in slot %d", errLink, c.Op, own.slot)
		} else if own == nil && !g.takes(c) {
			return fmt.Errorf("%w: %s of something else in group %d", errLink, c.Op, g.index)
		}
	}
	return nil
}

// takes reports whether a group is to hear a command of a client. A name that is granted elsewhere would have two holders.
func (g *serverGroup) takes(c *wire.Command) bool {
	verb, names := accesses(c)
	return !slices.ContainsFunc(names, func(name string) bool {
		return g.n.groupOf(name) != g || verb == link.VerbAcquire && (isFast(name) || strings.HasPrefix(name, slotPrefix))
	})
}

// takes reports whether a slot is to hear a command of a client. What belongs elsewhere would only take up room, and be shown in lists.
func (t *slotTerm) takes(c *wire.Command) bool {
	name := c.Name
	switch c.Op {
	case wire.Claim, wire.Forget: // jobs are strict
		return false
	case wire.Take, wire.Linger:
		if name = c.More.Names[0]; len(c.More.Names) > 1 {
			return false
		}
	case wire.Acquire:
	default:
		return true
	}
	return isFast(name) && slotOf(name) == t.slot
}

// knows reports whether a batch was applied, and the client told so.
func (s *served) knows(g *serverGroup, batch uint64) bool {
	s.n.mu.Lock()
	defer s.n.mu.Unlock()
	if batch > s.batch[g.index] {
		return false
	}
	s.idleLocked()
	return true
}

func (s *served) idleLocked() {
	if s.idle++; s.idle > maxIdle {
		s.end(errIdle)
	}
}

// proposeHere applies an entry in a slot.
func (s *served) proposeHere(g *serverGroup, entry []byte) error {
	return s.here(func() error { return g.engine.Propose(s.ctx, entry) })
}

// here tells the client of the effects of what apply does, without waking anybody.
func (s *served) here(apply func() error) error {
	s.n.mu.Lock()
	writes := !s.writing
	s.writing = true
	s.n.mu.Unlock()
	err := apply()
	if writes {
		s.writeFor(4)
	}
	return err
}

// A relay is what a replica has to say for clients in one group. n.mu guards it.
type relay struct {
	renewals map[uint64]wire.Command // for the next entry; nil if none is due
	round    *clock.Timer            // ends the gathering for that entry
	roundEnd time.Duration           // when, as Node.age counts
	waiting  []relayed               // entries that are not proposed yet
	senders  int                     // that propose them
}

// A relayed entry is one of a client.
type relayed struct {
	of    *served
	entry []byte
}

// relay has an entry of a client proposed. Only window entries are under way: what comes meanwhile is gathered, and shares
// the next one. So the log has as many entries for a thousand clients as for one.
func (g *serverGroup) relay(r relayed) {
	together := g.level() >= bundleLevel
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	g.clients.waiting = append(g.clients.waiting, r)
	if g.clients.senders < window || !together {
		g.clients.senders++
		g.n.loops.Go(g.relayAll)
	}
}

// relayAll proposes what clients want in the log, until nothing waits.
func (g *serverGroup) relayAll() {
	for {
		some := g.nextRelayed(g.level() >= bundleLevel)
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
		g.proposeEncoded(entry)
		for _, r := range some {
			<-r.of.under
		}
	}
}

// nextRelayed takes what is to be proposed next, in the order in which it came. The first one may be of any length, and
// the others have to fit in beside it: so what is short does not wait behind all that is long.
func (g *serverGroup) nextRelayed(together bool) (some []relayed) {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	left, bytes := g.clients.waiting[:0], 0
	var passedOver map[*served]bool // whose order would change
	for _, r := range g.clients.waiting {
		switch {
		case len(some) == 0:
		case !together, len(some) == wire.MaxBundle, bytes+len(r.entry) > maxBatchBytes, passedOver[r.of]:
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

// passOn puts the renewals of clients into one entry a round. The first renewal of a link, and one that follows a lost one,
// shorten the round: their client may have little trust left.
func (g *serverGroup) passOn(s *served, renewal uint64) {
	n := g.n
	n.mu.Lock()
	defer n.mu.Unlock()
	round := roundOf(s.hello.TTL, n.ElectionTimeout)
	if last := &s.renewals[g.index]; renewal > 0 {
		if last.passed == 0 || last.applied < last.passed {
			round = n.ElectionTimeout / 20
		}
		last.passed = renewal
	}
	end := n.age() + round
	if g.clients.renewals == nil {
		g.clients.renewals = make(map[uint64]wire.Command)
		g.clients.round, g.clients.roundEnd = n.clk.AfterFunc(round, g.passAll), end
	} else if end < g.clients.roundEnd && g.clients.round.Stop() {
		g.clients.round, g.clients.roundEnd = n.clk.AfterFunc(round, g.passAll), end
	}
	renewal = max(renewal, g.clients.renewals[s.id.Replica].Renewal)
	g.clients.renewals[s.id.Replica] = wire.Command{Op: wire.Renew, Replica: s.id.Replica, Epoch: s.id.Epoch, Renewal: renewal}
}

func (g *serverGroup) passAll() {
	n := g.n
	n.mu.Lock()
	renewals := slices.Collect(maps.Values(g.clients.renewals))
	g.clients.renewals = nil
	n.local.holder.passedOnLocked(len(renewals))
	n.mu.Unlock()
	if !n.enter() {
		return
	}
	defer n.loops.Done()
	for some := range slices.Chunk(renewals, maxBatchCommands) {
		g.proposeCommands(some...)
	}
}
