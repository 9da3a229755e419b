package session

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// SlotConfig returns what the holder of this process in a slot shares with this one.
func (hr *Holder) SlotConfig(binding func() (sessions.ID, bool), mayRest func() bool) Config {
	return Config{Quotas: hr.quotas, OnJeopardy: hr.cfg.OnJeopardy, parent: hr, binding: binding, mayRest: mayRest}
}

// SessionForSlots returns the session for which a fast name is acquired: s, or nil for the slot's own. If quotas apply per
// session, the node's own session counts both tiers.
func (hr *Holder) SessionForSlots(ctx context.Context, s *Session) (*Session, error) {
	if s == nil && hr.quotas.PerSession() {
		return hr.ownSession(ctx)
	}
	return s, nil
}

// push sends the next batch to the owner of a slot of the fast tier, unless one is under way: what comes meanwhile shares the
// next one. Who has something to say calls it, and who hears that a batch was applied. So nobody is woken for it.
func (g *Group) push() {
	g.holder.Mu.Lock()
	e := g.nextPushLocked()
	g.holder.Mu.Unlock()
	g.sendEntry(&e)
}

// nextPushLocked returns the entry that push is to send, or one without a batch. Env.Mu is held.
func (g *Group) nextPushLocked() (e wire.Entry) {
	if !g.holder.inSlot() {
		return g.nextDirectLocked()
	}
	if len(g.proposer.sent) > 0 || g.holder.ErrLocked() != nil || !proc.IsClosed(g.ready) {
		return e
	}
	b := g.proposer.next()
	if b == nil {
		return e
	}
	g.holder.wakeLocked()
	g.noteLocked(b)
	return g.entryLocked(b, b.commands)
}

// Resend is push after another link has begun: what was under way may have got lost with the former one.
func (g *Group) Resend() {
	g.holder.Mu.Lock()
	g.holder.dormancy.unrenewed = true
	e := g.nextPushLocked()
	for _, b := range g.proposer.sent { // there is one at most
		if e.Batch == 0 { // it may still be on its way over the former link, too
			b.tried = true
			e = g.entryLocked(b, slices.DeleteFunc(slices.Clone(b.commands), func(c wire.Command) bool { return g.unwantedLocked(&c) })) // see prune
		}
	}
	g.holder.Mu.Unlock()
	g.sendEntry(&e)
}

// entryLocked makes an entry of a batch to a slot. Batches are so many there that not each renews the process. Env.Mu is held.
func (g *Group) entryLocked(b *batch, commands []wire.Command) wire.Entry {
	h := &g.heartbeat
	e := wire.Entry{Replica: b.speaker.Replica, Epoch: b.speaker.Epoch, Batch: b.number, Commands: commands}
	if b.made-h.pushed >= h.span/8 || h.wall == 0 || g.holder.dormancy.unrenewed {
		h.pushed, h.wall, e.Renewal = b.made, g.holder.Clock.Now().UnixMilli(), g.nextRenewalLocked()
	}
	e.At = h.wall + int64((b.made-h.pushed)/time.Millisecond)
	return e
}

// sendEntry sends what nextPushLocked has returned.
func (g *Group) sendEntry(e *wire.Entry) {
	if e.Batch != 0 {
		g.holder.cfg.Push(g.Index, *e)
	}
}

// InSlot returns what a session is in the slot of which c is a client: one that the slot's owner knows, and that ends with it.
func (s *Session) InSlot(ctx context.Context, c *Holder) (*Session, error) {
	hr := s.holder
	hr.Mu.Lock()
	own := s.inSlots[c]
	hr.Mu.Unlock()
	if own != nil && own.Err() == nil {
		return own, nil
	}
	o := SessionOptions{TTL: s.ttl, Owner: s.owner, MaxWaits: -1, Remote: s.remote}
	if s.maxWaits != anyNumber {
		o.MaxWaits = int(s.maxWaits)
	}
	own, err := c.OpenSessionWith(ctx, o)
	if err != nil {
		return nil, err
	}
	own.quota, own.whole = s.quota, s
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	switch other := s.inSlots[c]; {
	case s.state == sessionOver:
		err = s.cause
	case other != nil && !proc.IsClosed(other.done): // another call was quicker
		own, other = other, own
		c.Go(func() { _ = other.Close(c.Ctx) })
		return own, nil
	}
	if err != nil || !c.Go(func() { own.endWith(s) }) {
		c.Go(func() { _ = own.Close(c.Ctx) })
		return nil, cmp.Or(err, errs.ErrClosed)
	}
	if s.inSlots == nil {
		s.inSlots = make(map[*Holder]*Session)
	}
	s.inSlots[c] = own
	return own, nil
}

// endWith ends a session when another one ends.
func (s *Session) endWith(other *Session) {
	select {
	case <-other.done:
		if err := other.holder.Err(); err != nil { // a node that stops tells nobody: its holders may not be done
			s.holder.Fail(err)
			return
		}
		cause := other.Err()
		s.holder.Mu.Lock()
		defer s.holder.Mu.Unlock()
		s.holder.endSessionLocked(s, cause)
	case <-s.done:
		other.holder.Mu.Lock()
		defer other.holder.Mu.Unlock()
		if other.inSlots[s.holder] == s {
			delete(other.inSlots, s.holder)
		}
	}
}

// bindLocked tells the owner of a slot in which incarnation of a replica this client of the slot lives. It goes with each
// opening of a session, since the slot may have a new table, or the client a new number. Env.Mu is held.
func (g *Group) bindLocked() {
	if g.holder.cfg.binding == nil {
		return
	}
	if parent, ok := g.holder.cfg.binding(); ok {
		g.proposer.say(wire.Command{Op: wire.Bind, More: &wire.More{Who: parent}})
	}
}

// Bind is bindLocked for sessions that are open already.
func (g *Group) Bind() {
	g.holder.Mu.Lock()
	defer g.holder.Mu.Unlock()
	g.bindLocked()
}

// Retire lets nobody use a client any more, unless it has something under way. busy is called with Env.Mu held.
func (hr *Holder) Retire(busy func() bool) bool {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	if holds, waits := hr.claimsLocked(); busy() || holds+waits > 0 {
		return false
	}
	hr.draining = true
	for _, s := range hr.sessions {
		hr.endSessionLocked(s, errs.ErrRetired)
	}
	return true
}

// LastClaim returns the number of the last acquire.
func (hr *Holder) LastClaim() uint64 {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	return hr.lastHold
}

// Retired reports whether no session may be opened any more.
func (hr *Holder) Retired() bool {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	return hr.draining
}
