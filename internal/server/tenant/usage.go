package tenant

import (
	"fmt"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Usage is what one client has that counts towards the quotas of its tenant. The caller of each method must hold Env.Mu.
type Usage struct {
	Tenant *Tenant // nil in the zero Usage

	quotas  *quota.Set                               // nil if there are none
	account quota.Account                            // has the use of those that are for each client
	claims  map[tallySession]map[uint64]*Reservation // by session first, whose end must not look at the claims of others
	fresh   []protocol.RequestID                     // of which nothing was heard
	applied map[int]uint64                           // by group: the last batch whose effects were followed
}

// NewUsage returns the empty usage of a new client of the tenant.
func (t *Tenant) NewUsage() Usage {
	return Usage{Tenant: t, quotas: t.Quotas, applied: make(map[int]uint64), account: t.Quotas.NewAccount()}
}

// HasQuotas reports whether there is anything to count. It needs no lock.
func (t *Usage) HasQuotas() bool { return t.quotas != nil }

// Reserve counts a request that has no number yet, until Cancel is called. There must be quotas.
func (t *Usage) Reserve(name string, wait bool) (*Reservation, error) {
	c := t.newCharge([]string{name}, wait)
	if err := t.quotas.Admit(c.ticket, wait); err != nil {
		return nil, err
	}
	return c, nil
}

// Cancel undoes Reserve.
func (t *Usage) Cancel(c *Reservation) { t.quotas.Release(c.ticket, c.waiting()) }

// ErrNumberReused is returned by Admit for a second request under the same number.
var ErrNumberReused = fmt.Errorf("%w: two requests under one number", protocol.ErrMalformed)

// A tallySession is a client's session in one group.
type tallySession struct {
	group int
	seq   uint64
}

func sessionOf(id protocol.RequestID) tallySession { return tallySession{id.Group, id.Session} }

func (t *Usage) find(id protocol.RequestID) *Reservation { return t.claims[sessionOf(id)][id.Hold] }

// newCharge returns the charge of a request for some names, which is not counted yet.
func (t *Usage) newCharge(names []string, wait bool) *Reservation {
	return &Reservation{ticket: quota.Request{Account: t.account, Rule: t.quotas.RuleOf(names[0], names), Names: names}, wait: wait}
}

// Admit counts a request, once however often its batch comes. In another batch the number would be another request, which the rules
// accept once the first has ended.
func (t *Usage) Admit(id protocol.RequestID, batch uint64, names []string, wait bool) error {
	if batch <= t.applied[id.Group] { // it has no effect
		return nil
	}
	if c := t.find(id); c != nil {
		if had := c.ticket.Names; c.batch != batch || had[0] != names[0] || c.wait != wait || len(names) > 1 && !slices.Equal(had, names) {
			return ErrNumberReused
		}
		return nil
	}
	c := t.newCharge(names, wait)
	if err := t.quotas.Admit(c.ticket, wait); err != nil {
		return err
	}
	c.batch = batch
	t.note(id, c)
	t.fresh = append(t.fresh, id)
	return nil
}

func (t *Usage) note(id protocol.RequestID, c *Reservation) {
	if t.claims == nil {
		t.claims = make(map[tallySession]map[uint64]*Reservation)
	}
	s := sessionOf(id)
	if t.claims[s] == nil {
		t.claims[s] = make(map[uint64]*Reservation)
	}
	t.claims[s][id.Hold] = c
}

// drop gives back what a claim counted for.
func (t *Usage) drop(id protocol.RequestID) {
	if c := t.find(id); c != nil {
		t.quotas.Release(c.ticket, c.waiting())
		s := sessionOf(id)
		if delete(t.claims[s], id.Hold); len(t.claims[s]) == 0 {
			delete(t.claims, s)
		}
	}
}

func (t *Usage) dropSession(s tallySession) {
	for _, c := range t.claims[s] {
		t.quotas.Release(c.ticket, c.waiting())
	}
	delete(t.claims, s)
}

func (t *Usage) Clear() {
	for s := range t.claims {
		t.dropSession(s)
	}
}

// Follow keeps count of what an effect changes.
func (t *Usage) Follow(group int, e *lockfsm.Effect) {
	if t.quotas == nil {
		return
	}
	id := protocol.RequestID{Group: group, Session: e.Session.Seq, Hold: e.Hold}
	switch c := t.find(id); e.Kind {
	case lockfsm.Granted, lockfsm.Queued:
		if c == nil { // another replica let it pass
			c = t.newCharge([]string{strings.Clone(e.Name)}, true)
			t.note(id, c)
			t.quotas.Charge(c.ticket, true)
		} else if e.Name != "" && !slices.Contains(c.ticket.Names, e.Name) { // a further name of such a one
			t.quotas.Release(c.ticket, c.waiting())
			c.wait, c.state, c.ticket.Names = true, chargeQueued, append(c.ticket.Names, strings.Clone(e.Name))
			t.quotas.Charge(c.ticket, true)
		}
		if e.Kind == lockfsm.Granted {
			if c.waiting() {
				t.quotas.Granted(c.ticket)
			}
			c.state = chargeGranted
		} else if c.state == chargeSent {
			c.state = chargeQueued
		}
	case lockfsm.Refused:
		if c != nil && (c.state == chargeSent || e.N == 1) { // else its number was used a second time
			t.drop(id)
		}
	case lockfsm.Released, lockfsm.Lost, lockfsm.Left, lockfsm.Kept: // not Gone, which ends nothing
		t.drop(id)
	case lockfsm.Ended:
		t.dropSession(sessionOf(id))
	case lockfsm.Batch: // all is known of those before
		if e.Cause != 0 { // it was not applied
			return
		}
		t.applied[group] = e.N
		t.fresh = slices.DeleteFunc(t.fresh, func(other protocol.RequestID) bool {
			c := t.find(other)
			switch {
			case c == nil || c.state != chargeSent:
				return true
			case other.Group == group && c.batch < e.N: // it was left out
				t.drop(other)
				return true
			}
			return false
		})
	}
}

// Recount counts what the state of a group has of the client.
func (t *Usage) Recount(group int, state lockfsm.View, p *sessions.Process) {
	if t.quotas == nil {
		return
	}
	t.applied[group] = p.Batch
	for s := range t.claims {
		if s.group == group {
			t.dropSession(s)
		}
	}
	for own := range p.Sessions() {
		state.Claims(own.ID, func(x *queue.Claim, name string) {
			id := protocol.RequestID{Group: group, Session: own.ID.Seq, Hold: x.Seq}
			if c := t.find(id); c != nil {
				c.ticket.Names = append(c.ticket.Names, strings.Clone(name))
				return
			}
			c := t.newCharge([]string{strings.Clone(name)}, !x.Holds())
			if c.state = chargeQueued; x.Holds() {
				c.state = chargeGranted
			}
			t.note(id, c)
		})
	}
	for s, own := range t.claims {
		if s.group != group {
			continue
		}
		for _, c := range own {
			t.quotas.Charge(c.ticket, c.waiting())
		}
	}
}

// A Reservation is a request of a client that counts for the quotas.
type Reservation struct {
	ticket quota.Request // has all its names, also if that is one
	batch  uint64
	wait   bool
	state  chargeState
}

// waiting reports whether it counts as a waiter.
func (c *Reservation) waiting() bool { return c.wait && c.state != chargeGranted }

// A chargeState says what the log has made of a request.
type chargeState uint8

const (
	chargeSent chargeState = iota
	chargeQueued
	chargeGranted
)
