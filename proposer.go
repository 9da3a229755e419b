package quorumlock

import (
	"context"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/wire"
)

const (
	// window is how many batches of this process may be under way at once.
	window = 2
	// maxBatchCommands and maxBatchBytes bound one batch, and so how long an
	// entry holds up the ones behind it.
	maxBatchCommands = 4096
	maxBatchBytes    = 512 << 10
	// maxSpareCommands is for how many commands a batch to a slot has room that the next one uses.
	maxSpareCommands = 256
	// maxPending is how many acquires, and how many calls and openings of sessions, wait
	// here to be sent before more are refused with ErrBusy. Releases are never refused:
	// there are no more of them than the cluster has granted.
	maxPending = 1 << 17

	minBackoff = 5 * time.Millisecond
	maxBackoff = 100 * time.Millisecond
)

func (s *proposer) prepare(wake func(), unwanted func(*wire.Command) bool) {
	s.sent = make(map[uint64]*batch)
	s.wake, s.unwanted = wake, unwanted
}

// say queues a command that gives something back. But for a release, for which its
// caller waits, and a start, it does so for a call that returns before it is applied.
func (s *proposer) say(c wire.Command) {
	s.urgent = append(s.urgent, c)
	s.said++
	if c.Op != wire.Release && c.Op != wire.Start {
		s.owe()
	}
	s.wake()
}

// owe notes that calls have returned although not all was applied that was said for them.
// Whoever looks next in this process waits for it: see settleDebts.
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
func (s *proposer) asking() int    { return len(s.asks) - s.idleAsks }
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
	if most := min(len(s.urgent)+len(s.asks)+len(s.acquires), maxBatchCommands); cap(b.commands) < most {
		b.commands = make([]wire.Command, 0, most)
	}
	bytes := 0
	full := func() bool { return len(b.commands) >= maxBatchCommands || bytes >= maxBatchBytes }
	add := func(c wire.Command) {
		bytes += len(c.Name) + len(c.Owner)
		if m := c.More; m != nil {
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

// sweep takes out of a queue what nobody wants, and gives back the room if little is left.
func sweep[E any](queue []E, unwanted func(E) bool) []E {
	queue = slices.DeleteFunc(queue, unwanted)
	if cap(queue) > maxBatchCommands && cap(queue) > 4*len(queue) {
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
	case len(left) > maxBatchCommands:
		return left
	case len(left) > 0:
		return slices.Clone(left)
	case cap(queue) > maxBatchCommands:
		return nil
	}
	return queue[:0]
}

// settle ends a batch's sending.
func (s *proposer) settle(number uint64) {
	if b := s.sent[number]; b != nil {
		delete(s.sent, number)
		if b.settled != nil {
			close(b.settled)
		} else if !b.tried && cap(b.commands) <= maxSpareCommands { // who has sent it needs it no more
			s.spare = b
		}
		s.applied = max(s.applied, b.through)
		if s.progress != nil {
			close(s.progress)
			s.progress = nil
		}
	}
}

// settleDebts waits until what calls of this process left to be done when they returned,
// since their ctx had ended, has been applied: whoever looks at the state then sees it.
func (g *group) settleDebts(ctx context.Context) error {
	n, s := g.n, &g.proposer
	for due, first := uint64(0), true; ; first = false {
		n.mu.Lock()
		if first {
			due = s.owing
		}
		paid := s.applied >= due
		if !paid && s.progress == nil {
			s.progress = make(chan struct{})
		}
		progress := s.progress
		n.mu.Unlock()
		if paid {
			return nil
		}
		select {
		case <-progress:
		case <-n.ctx.Done():
			return n.err()
		case <-ctx.Done():
			return g.noAnswer(ctx.Err())
		}
	}
}

// dispatchLocked has another sender look after the group, unless as many as may be do. The
// node keeps window of them that wait for work, for all groups; more come when they are
// needed, and go when they are not. n.mu is held.
func (g *group) dispatchLocked() {
	n := g.n
	if n.opts.chained {
		if !g.pushes && len(g.proposer.sent) == 0 && n.failed == nil {
			n.loops.Go(g.push)
		}
		return
	}
	if g.senders == window || !isClosed(g.ready) || n.failed != nil {
		return
	}
	g.senders++
	if n.resting > 0 {
		n.resting--
		n.work <- g // there is room for each that is idle
		return
	}
	n.loops.Go(func() { n.sendLoop(g) })
}

// sendLoop sends the batches of the groups that it is given, one at a time.
func (n *Node) sendLoop(g *group) {
	for {
		if g == nil {
			select {
			case g = <-n.work:
			case <-n.ctx.Done():
				return
			}
		}
		b, stay := g.nextBatch()
		switch {
		case b != nil:
			if g.deliver(b.settled, func() []byte { return g.encodeBatch(b) }) != nil {
				return
			}
		case stay:
			g = nil
		default:
			return
		}
	}
}

// nextBatch takes the next batch, and wakes another sender if something is left. If
// there is none, the sender is done with the group, and is told whether to stay.
func (g *group) nextBatch() (b *batch, stay bool) {
	n := g.n
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.failed == nil {
		b = g.proposer.next()
	}
	if b == nil {
		g.senders--
		if n.resting < window {
			n.resting++
			stay = true
		}
		return nil, stay
	}
	b.settled = make(chan struct{})
	g.noteLocked(b)
	if !g.proposer.empty() {
		g.dispatchLocked()
	}
	return b, true
}

// noteLocked notes what a batch carries that is about to be sent. n.mu is held.
func (g *group) noteLocked(b *batch) {
	n := g.n
	b.speaker, b.made = n.self, n.age()
	n.stats.made(b)
	for i := range b.urgent {
		switch c := &b.commands[i]; {
		case c.Op == wire.Open && g.sessions[c.Session] != nil:
			g.sessions[c.Session].batch = b.number
		case c.More != nil:
			g.calls.sent(c.More.Call, b.number)
		}
	}
}

// push sends the next batch to the owner of a slot of the fast tier, unless one is under way: what comes meanwhile shares the
// next one. Who has something to say calls it, and who hears that a batch was applied. So nobody is woken for it.
func (g *group) push() {
	g.n.mu.Lock()
	e := g.nextPushLocked()
	g.n.mu.Unlock()
	g.sendEntry(&e)
}

// nextPushLocked returns the entry that push is to send, or one without a batch: to other groups than slots, senders send. n.mu is held.
func (g *group) nextPushLocked() (e wire.Entry) {
	if !g.n.opts.chained || len(g.proposer.sent) > 0 || g.n.failed != nil || !isClosed(g.ready) {
		return e
	}
	b := g.proposer.next()
	if b == nil {
		return e
	}
	g.noteLocked(b)
	return g.entryLocked(b, b.commands)
}

// pushAgain is push after another link has begun: what was under way may have got lost with the former one.
func (g *group) pushAgain() {
	g.n.mu.Lock()
	e := g.nextPushLocked()
	for _, b := range g.proposer.sent { // there is one at most
		if e.Batch == 0 { // it may still be on its way over the former link, too
			b.tried = true
			e = g.entryLocked(b, slices.DeleteFunc(slices.Clone(b.commands), func(c wire.Command) bool { return g.unwantedLocked(&c) })) // see prune
		}
	}
	g.n.mu.Unlock()
	g.sendEntry(&e)
}

// entryLocked makes an entry of a batch to a slot. Batches are so many there that not each renews the process. n.mu is held.
func (g *group) entryLocked(b *batch, commands []wire.Command) wire.Entry {
	h := &g.heartbeat
	e := wire.Entry{Replica: b.speaker.Replica, Epoch: b.speaker.Epoch, Batch: b.number, Commands: commands}
	if b.made-h.pushed >= h.span/8 || h.wall == 0 {
		h.pushed, h.wall, e.Renewal = b.made, g.n.clk.Now().UnixMilli(), g.nextRenewalLocked()
	}
	e.At = h.wall + int64((b.made-h.pushed)/time.Millisecond)
	return e
}

// sendEntry sends an entry to the owner of a slot, if there is one and a link. An owner in this process gets it as it is.
func (g *group) sendEntry(e *wire.Entry) {
	if e.Batch == 0 {
		return
	}
	stream := g.n.up.current()
	if stream == nil {
		return
	}
	if owner, ok := link.Near(stream).(*served); ok {
		owner.hearDecoded(g.index, e)
		return
	}
	room := frameRoom.Get().(*[]byte)
	*room = wire.AppendEntry(append((*room)[:0], frameEntry, byte(g.index)), e)
	g.n.up.sendOver(stream, *room)
	frameRoom.Put(room)
}

func (g *group) encodeBatch(b *batch) []byte {
	if b.tried {
		g.prune(b)
	}
	b.tried = true
	_, renewal := g.nextRenewal()
	return g.n.encode(wire.Entry{Replica: b.speaker.Replica, Epoch: b.speaker.Epoch, Renewal: renewal, Batch: b.number, Commands: b.commands})
}

// prune takes out of a batch that is to be sent again what nobody waits for any more: it
// is not to be done when the cluster can be reached again. Should the batch have been
// applied as it was, the cancels and closes that follow in a later one take it back; what
// else was asked is done or not, as its caller was told.
func (g *group) prune(b *batch) {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	b.commands = slices.DeleteFunc(b.commands, func(c wire.Command) bool { return g.unwantedLocked(&c) })
}

// unwantedLocked reports whether nobody waits any more for what a command asks. n.mu is held.
func (g *group) unwantedLocked(c *wire.Command) bool {
	switch p := g.sessions[c.Session]; {
	case c.Op == wire.Open:
		return p == nil || p.state == sessionOver
	case c.Op == wire.Acquire, c.Op == wire.Take, c.Op == wire.Linger:
		if p == nil {
			return false
		}
		own := p.claims.get(c.Hold)
		return own != nil && own.state() == claimAbandoned
	case c.Op == wire.HandOver: // a release, whatever comes of the heir
		return false
	}
	return c.More != nil && c.More.Call != 0 && g.calls.under[c.More.Call] == nil
}

// deliver proposes what build makes, again and again, until settled is closed: the
// effects of the entry, seen on this replica, are what closes it. It returns an
// error only when the node closes.
func (g *group) deliver(settled <-chan struct{}, build func() []byte) error {
	backoff := minBackoff
	for !isClosed(settled) {
		term := g.termNow()
		g.propose(term, build())
		if isClosed(settled) {
			break
		}
		if g.n.up != nil { // it was only sent: what came of it is not known yet
			backoff = g.n.opts.ElectionTimeout
		}
		if !g.n.later(backoff, settled, term.Done()) {
			return g.n.ctx.Err()
		}
		backoff = min(2*backoff, maxBackoff)
	}
	return nil
}

// termNow returns the context that ends when another leader is known.
func (g *group) termNow() context.Context {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	return g.termCtx
}

// propose makes one try. A forwarded proposal that its leader dropped is never
// heard of again, so a try is short; and when another leader is known, waiting for
// the former one is idle.
func (g *group) propose(ctx context.Context, entry []byte) {
	if g.n.up == nil { // a link sends it, and waits for nothing
		var cancel context.CancelFunc
		ctx, cancel = g.n.clk.WithTimeout(ctx, g.n.opts.ElectionTimeout/2)
		defer cancel()
	}
	if err := g.engine.Propose(ctx, entry); err != nil {
		g.n.log.Debug("proposal to be repeated", "err", err)
	}
}

// encode encodes an entry that this process speaks.
func (n *Node) encode(e wire.Entry) []byte { return n.encodeOf(1, e) }

// encodeOf encodes it in a version that is at least the one given.
func (n *Node) encodeOf(version byte, e wire.Entry) []byte {
	if e.Replica == 0 {
		e.Replica, e.Epoch = n.self.Replica, n.self.Epoch
	}
	e.At = n.clk.Now().UnixMilli()
	return wire.AppendEntryOf(version, nil, &e)
}

// batchOf returns which batch carries a request that has had no answer, or 0. n.mu is held.
func (g *group) batchOf(o omitted) uint64 {
	if c := g.claimOf(o); c != nil {
		return c.batch
	} else if x := g.calls.under[o.Call]; x != nil {
		return x.batch
	}
	return 0
}

// hearNotices acts on effects that a replica tells of.
func (u *uplink) hearNotices(frame []byte) error {
	room := noticeRoom.Get().(*[]wire.Notice)
	defer noticeRoom.Put(room)
	notices, err := wire.DecodeNoticesInto(*room, frame[1:])
	*room = notices
	if err != nil {
		return err
	}
	for len(notices) > 0 {
		i := 1
		for i < len(notices) && notices[i].Group == notices[0].Group {
			i++
		}
		if notices[0].Group >= uint64(len(u.n.groups)) {
			return errLink
		}
		g := u.n.groups[notices[0].Group]
		next := g.applyNotices(notices[:i])
		g.sendEntry(&next)
		notices = notices[i:]
	}
	return nil
}

// hearTold is hearNotices for what an owner in this process tells.
func (u *uplink) hearTold(notices []wire.Notice) {
	next := u.n.groups[0].applyNotices(notices)
	u.n.groups[0].sendEntry(&next)
}
