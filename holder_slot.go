package quorumlock

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// slotConfig returns what the holder of this process in a slot shares with this one.
func (n *holder) slotConfig(push func(group int, e wire.Entry), binding func() (sessions.ID, bool)) holderConfig {
	return holderConfig{quotas: n.quotas, onJeopardy: n.cfg.onJeopardy, parent: n, push: push, binding: binding}
}

// sessionForSlots returns the session for which a fast name is acquired: s, or nil for the slot's own. If quotas apply per
// session, the node's own session counts both tiers.
func (n *holder) sessionForSlots(ctx context.Context, s *Session) (*Session, error) {
	if s == nil && n.quotas.perSession() {
		return n.ownSession(ctx)
	}
	return s, nil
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
	if !g.n.inSlot() || len(g.proposer.sent) > 0 || g.n.errLocked() != nil || !isClosed(g.ready) {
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

// sendEntry sends an entry to the owner of a slot, if there is one.
func (g *group) sendEntry(e *wire.Entry) {
	if e.Batch != 0 {
		g.n.cfg.push(g.index, *e)
	}
}

// within returns what a session is in the slot of which c is a client: one that the slot's owner knows, and that ends with it.
func (s *Session) within(ctx context.Context, c *holder) (*Session, error) {
	n := s.n
	n.mu.Lock()
	own := s.inSlots[c]
	n.mu.Unlock()
	if own != nil && own.Err() == nil {
		return own, nil
	}
	o := sessionOptions{ttl: s.ttl, owner: s.owner, maxWaits: -1, remote: s.remote}
	if s.maxWaits != anyNumber {
		o.maxWaits = int(s.maxWaits)
	}
	own, err := c.openSession(ctx, o)
	if err != nil {
		return nil, err
	}
	own.quota, own.whole = s.quota, s
	n.mu.Lock()
	defer n.mu.Unlock()
	switch other := s.inSlots[c]; {
	case s.state == sessionOver:
		err = s.cause
	case other != nil && !isClosed(other.done): // another call was quicker
		own, other = other, own
		c.begin(func() { _ = other.Close(c.ctx) })
		return own, nil
	}
	if err != nil || !c.begin(func() { own.endWith(s) }) {
		c.begin(func() { _ = own.Close(c.ctx) })
		return nil, cmp.Or(err, ErrClosed)
	}
	if s.inSlots == nil {
		s.inSlots = make(map[*holder]*Session)
	}
	s.inSlots[c] = own
	return own, nil
}

// endWith ends a session when another one ends.
func (s *Session) endWith(other *Session) {
	select {
	case <-other.done:
		if err := other.n.err(); err != nil { // a node that stops tells nobody: its holders may not be done
			s.n.fail(err)
			return
		}
		cause := other.Err()
		s.n.mu.Lock()
		defer s.n.mu.Unlock()
		s.n.endSessionLocked(s, cause)
	case <-s.done:
		other.n.mu.Lock()
		defer other.n.mu.Unlock()
		if other.inSlots[s.n] == s {
			delete(other.inSlots, s.n)
		}
	}
}

// bindLocked tells the owner of a slot in which incarnation of a replica this client of the slot lives. It goes with each
// opening of a session, since the slot may have a new table, or the client a new number. n.mu is held.
func (g *group) bindLocked() {
	if g.n.cfg.binding == nil {
		return
	}
	if parent, ok := g.n.cfg.binding(); ok {
		g.proposer.say(wire.Command{Op: wire.Bind, More: &wire.More{Who: parent}})
	}
}

// bind is bindLocked for sessions that are open already.
func (g *group) bind() {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	g.bindLocked()
}

// retire lets nobody use a client any more, unless it has something under way. busy is called with n.mu held.
func (n *holder) retire(busy func() bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if holds, waits := n.claimsLocked(); busy() || holds+waits > 0 {
		return false
	}
	n.draining = true
	for _, s := range n.sessions {
		n.endSessionLocked(s, ErrClosed)
	}
	return true
}

// lastClaim returns the number of the last acquire.
func (n *holder) lastClaim() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.lastHold
}

// retired reports whether no session may be opened any more.
func (n *holder) retired() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.draining
}
