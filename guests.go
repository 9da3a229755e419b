package quorumlock

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// enter finds room for a client. If there is none, whoever has most clients here loses one, which goes on through
// another replica.
func (s *served) enter() error {
	n := s.n
	n.mu.Lock()
	defer n.mu.Unlock()
	g := n.guestLocked(s.caller)
	if n.linked >= s.caller.MaxClients {
		most := g
		for _, other := range n.guests {
			if other.links > most.links {
				most = other
			}
		}
		if most.links <= g.links+1 {
			return errFull
		}
		for _, other := range n.served {
			if other.guest == most && other.ctx.Err() == nil {
				other.end(errFull)
				break
			}
		}
	}
	n.linked++
	g.links++
	s.tally = g.newTally()
	return nil
}

// guestLocked returns to whom a caller belongs. n.mu is held.
func (n *Node) guestLocked(c *link.Caller) *guest {
	name := c.Guest()
	g := n.guests[name]
	if g == nil {
		given, _ := c.Quotas.([]Quota)
		g = &guest{name: name, enrolments: rate.NewLimiter(maxEnrolments, enrolmentBurst), quotas: newQuotas(n, given), most: maxGuestUse / n.opts.slot.parts()}
		for _, q := range given {
			if q.Prefix == "" && !q.PerSession {
				g.most = max(g.most, q.Holds)
			}
		}
		if n.guests == nil {
			n.guests = make(map[string]*guest)
		}
		n.guests[name] = g
	}
	return g
}

func (g *guest) newTally() tally {
	return tally{guest: g, quotas: g.quotas, applied: make(map[int]uint64), own: &groupSession{Session: &Session{quota: g.quotas.ofSession()}}}
}

// leave gives back what the client had of this replica.
func (s *served) leave() {
	n := s.n
	for _, g := range n.groups {
		if g.hasSessions(s.id.Replica, s.id.Epoch) { // a client that shuts down closes them first
			n.unlinked()
			break
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.served[s.id.Replica] == s {
		delete(n.served, s.id.Replica)
	}
	if s.guest == nil {
		return
	}
	s.clear()
	n.linked--
	s.guest.links--
	n.forgetGuestLocked(s.guest)
}

// forgetGuestLocked forgets a guest of whom nothing is left here. n.mu is held.
func (n *Node) forgetGuestLocked(g *guest) {
	if g.links+g.relayed+g.served+g.opened > 0 {
		return
	}
	n.clk.AfterFunc(enrolmentBurst/maxEnrolments*time.Second, func() { // whoever comes back before has used up what it had
		n.mu.Lock()
		defer n.mu.Unlock()
		if g.links+g.relayed+g.served+g.opened == 0 && n.guests[g.name] == g {
			delete(n.guests, g.name)
		}
	})
}

// enrol returns who a client is, and makes it known if it is not. It tries for an election timeout.
func (s *served) enrol() (id sessions.ID, err error) {
	n, ctx, h := s.n, s.ctx, &s.hello
	if len(h.Secret) != sha256.Size || h.TTL < time.Millisecond || h.Level < clientLevel {
		return id, fmt.Errorf("%w: secret of %d bytes, TTL %v, level %d", errLink, len(h.Secret), h.TTL, h.Level)
	}
	key := keyOf(s.caller.Name, h.Secret)
	begun := n.age()
	for i, g := range n.groups {
		for own := g.client(key); ; own = g.client(key) {
			if own != (sessions.ID{}) {
				if i > 0 && own != id { // another group has forgotten it, and this one is about to
					return id, errForgotten
				}
				id = own
				break
			}
			switch {
			case ctx.Err() != nil:
				return id, ctx.Err()
			case g.level() < clientLevel:
				return id, fmt.Errorf("%w: the cluster has feature level %d, and clients need %d: upgrade all replicas", ErrFormat, g.level(), clientLevel)
			case n.age()-begun > n.opts.ElectionTimeout:
				return id, n.noQuorum()
			}
			if err := s.guest.enrolments.Wait(ctx); err != nil {
				return id, err
			}
			number := id.Replica
			if i == 0 {
				if number, err = g.numberAbove(max(h.Client, h.Former)); err != nil {
					return id, err
				}
			}
			g.propose(g.termNow(), n.encode(wire.Entry{Commands: []wire.Command{{
				Op: wire.Enrol, Replica: number, TTL: uint64(min(h.TTL, maxClientTTL) / time.Millisecond), More: &wire.More{Storage: key}}}}))
			if g.client(key) == (sessions.ID{}) { // it was dropped
				n.later(minBackoff, ctx.Done())
			}
		}
	}
	return id, nil
}

func (g *group) client(key [16]byte) (id sessions.ID) {
	g.fsm.view(func(state lockfsm.View) { id = state.Client(key) })
	return id
}

func (g *group) nextClient() (next, request uint64) {
	g.fsm.view(func(state lockfsm.View) { next, request = state.NextClient() })
	return next, request
}

// may asks the application whether the client may do something, and waits for its answer.
func (s *served) may(ctx context.Context, verb, name string) error {
	if s.gate == nil {
		return nil
	}
	return link.Wait(ctx, []*link.Decision{s.gate.Ask(verb, name)})
}

// admit takes out of a batch what the client may not do, and what is not decided yet, and tells the client. See
// docs/design/clients.md for why a batch may go on without a part of it.
func (s *served) admit(g *group, entry []byte, e *wire.Entry) []byte {
	asked, all := make([][]*link.Decision, len(e.Commands)), []*link.Decision(nil)
	for i := range e.Commands {
		if verb, names := accesses(&e.Commands[i]); s.gate != nil {
			for _, name := range names {
				asked[i] = append(asked[i], s.gate.Ask(verb, name))
			}
			all = append(all, asked[i]...)
		}
	}
	link.Pause(s.ctx, all)
	kept := make([]wire.Command, 0, len(e.Commands))
	counted := make(map[omitted]bool)
	for i, c := range e.Commands {
		decided, err := link.Now(asked[i])
		if decided && err == nil {
			err = s.count(g, e.Batch, &c, counted)
		}
		if decided && err == nil {
			kept = append(kept, c)
			continue
		}
		v := verdict{omitted: omitted{Group: g.index, Session: c.Session, Hold: c.Hold}, refusal: refusalFor(err)}
		if c.More != nil && c.More.Call != 0 {
			v.omitted = omitted{Group: g.index, Call: c.More.Call}
		}
		if !decided {
			s.await(v, asked[i])
			continue
		}
		s.put(jsonFrame(frameVerdict, v))
	}
	if len(kept) == len(e.Commands) {
		return entry
	}
	e.Commands = kept
	return wire.AppendEntryOf(wire.VersionOf(entry), nil, e)
}

// accesses returns for what the client needs permission.
func accesses(c *wire.Command) (verb string, names []string) {
	switch c.Op {
	case wire.Acquire:
		return link.VerbAcquire, []string{c.Name}
	case wire.Take, wire.Linger:
		return link.VerbAcquire, c.More.Names
	case wire.Claim:
		return link.VerbClaim, []string{c.Name}
	case wire.Ask, wire.Resize, wire.Forget:
		return link.VerbManage, []string{c.Name}
	}
	return "", nil
}

// takes reports whether a group is to hear a command of a client. A name that is granted elsewhere would have two holders.
func (g *group) takes(c *wire.Command) bool {
	verb, names := accesses(c)
	return !slices.ContainsFunc(names, func(name string) bool {
		return g.n.groupOf(name) != g || verb == link.VerbAcquire && (isFast(name) || strings.HasPrefix(name, slotPrefix))
	})
}

// await tells the client that something is not decided yet, and later what was decided.
func (s *served) await(v verdict, asked []*link.Decision) {
	select {
	case s.late <- struct{}{}:
	default: // too much waits already
		v.refusal = refusalFor(link.ErrCrowded)
		s.put(jsonFrame(frameVerdict, v))
		return
	}
	v.Late = true
	s.put(jsonFrame(frameVerdict, v))
	s.work.Go(func() {
		defer func() { <-s.late }()
		v.Late, v.refusal = false, refusalFor(link.Wait(s.ctx, asked))
		s.put(jsonFrame(frameVerdict, v))
	})
}

// count admits an acquire of the client to the quotas. counted has the acquires before it in its entry.
func (s *served) count(g *group, batch uint64, x *wire.Command, counted map[omitted]bool) error {
	verb, names := accesses(x)
	switch {
	case verb != link.VerbAcquire:
		return nil
	case s.full != nil || s.tally.quotas == nil:
		return s.full
	}
	id := omitted{Group: g.index, Session: x.Session, Hold: x.Hold}
	if counted[id] {
		return errNumberReused
	}
	counted[id] = true
	r := request{name: strings.Clone(names[0])} // they may be part of a long frame
	if len(names) > 1 {
		for _, name := range names {
			r.names = append(r.names, strings.Clone(name))
		}
	}
	s.n.mu.Lock()
	defer s.n.mu.Unlock()
	return s.tally.admit(id, batch, &r, x.Wait)
}

var errNumberReused = fmt.Errorf("%w: two requests under one number", errLink)

// admit counts a request, once however often its batch comes. In another batch the number would be another request, which the rules
// accept once the first has ended.
func (t *tally) admit(id omitted, batch uint64, r *request, wait bool) error {
	if batch <= t.applied[id.Group] { // it has no effect
		return nil
	}
	if c := t.claims[id]; c != nil {
		if c.batch != batch || c.name != r.name || c.wait != wait || r.names != nil && !slices.Equal(c.moreLocked().names, r.names) {
			return errNumberReused
		}
		return nil
	}
	if err := t.quotas.admit(t.own.Session, r, t.quotas.ruleOf(r), wait); err != nil {
		return err
	}
	c := t.note(id, r.name, wait)
	if c.batch = batch; r.names != nil {
		c.more.Store(&holdMore{names: r.names})
	}
	t.fresh = append(t.fresh, id)
	return nil
}

func (t *tally) note(id omitted, name string, wait bool) *claim {
	c := &claim{session: t.own, name: name, seq: id.Hold, wait: wait, rule: t.quotas.ruleOf(&request{name: name})}
	c.to(claimSent)
	if t.claims == nil {
		t.claims = make(map[omitted]*claim)
	}
	t.claims[id] = c
	return c
}

// drop gives back what a claim counted for.
func (t *tally) drop(id omitted) {
	if c := t.claims[id]; c != nil {
		t.quotas.forgotten(c)
		delete(t.claims, id)
	}
}

func (t *tally) clear() {
	for id := range t.claims {
		t.drop(id)
	}
}

// follow keeps count of what an effect changes.
func (t *tally) follow(group int, e *lockfsm.Effect) {
	if t.quotas == nil {
		return
	}
	id := omitted{Group: group, Session: e.Session.Seq, Hold: e.Hold}
	switch c := t.claims[id]; e.Kind {
	case lockfsm.Granted, lockfsm.Queued:
		if c == nil { // another replica let it pass
			c = t.note(id, strings.Clone(e.Name), true)
			t.quotas.giveBack(c, -1, -1)
		} else if e.Name != "" && e.Name != c.name && !slices.Contains(c.moreLocked().names, e.Name) { // a further name of such a one
			t.quotas.forgotten(c)
			c.wait, c.moreLocked().names = true, append(c.moreLocked().names, strings.Clone(e.Name))
			c.to(claimQueued)
			t.quotas.giveBack(c, -1, -1)
		}
		if e.Kind == lockfsm.Granted && !c.granted() {
			t.quotas.granted(c)
			c.to(claimGranted)
		} else if c.state() == claimSent {
			c.to(claimQueued)
		}
	case lockfsm.Refused:
		if c != nil && (c.state() == claimSent || e.N == 1) { // else its number was used a second time
			t.drop(id)
		}
	case lockfsm.Released, lockfsm.Lost, lockfsm.Left, lockfsm.Kept: // not Gone, which ends nothing
		t.drop(id)
	case lockfsm.Ended:
		for other := range t.claims {
			if other.Group == group && other.Session == id.Session {
				t.drop(other)
			}
		}
	case lockfsm.Batch: // all is known of those before
		if e.Cause != 0 { // it was not applied
			return
		}
		t.applied[group] = e.N
		t.fresh = slices.DeleteFunc(t.fresh, func(other omitted) bool {
			c := t.claims[other]
			switch {
			case c == nil || c.state() != claimSent:
				return true
			case other.Group == group && c.batch < e.N: // it was left out
				t.drop(other)
				return true
			}
			return false
		})
	}
}

// recount counts what the state of a group has of the client.
func (t *tally) recount(group int, state lockfsm.View, p *sessions.Process) {
	if t.quotas == nil {
		return
	}
	t.applied[group] = p.Batch
	for id := range t.claims {
		if id.Group == group {
			t.drop(id)
		}
	}
	for own := range p.Sessions() {
		state.Claims(own.ID, func(x *queue.Claim, name string) {
			id := omitted{Group: group, Session: own.ID.Seq, Hold: x.Seq}
			if c := t.claims[id]; c != nil {
				c.moreLocked().names = append(c.moreLocked().names, strings.Clone(name))
			} else if c = t.note(id, strings.Clone(name), !x.Holds()); x.Holds() {
				c.to(claimGranted)
			} else {
				c.to(claimQueued)
			}
		})
	}
	for id, c := range t.claims {
		waiters := 0
		if c.state() != claimGranted {
			waiters = 1
		}
		if id.Group == group {
			t.quotas.giveBack(c, -1, -waiters)
		}
	}
}
