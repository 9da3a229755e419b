package quorumlock

import (
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A tally is what a client has that counts for the quotas of its guest. Node.mu guards it, and its methods need that.
type tally struct {
	guest   *guest
	quotas  *quotas       // nil if there are none
	own     *groupSession // has the use of those that are for each client
	claims  map[omitted]*claim
	fresh   []omitted      // of which nothing was heard
	applied map[int]uint64 // by group: the last batch whose effects were followed

	full error // why the guest gets none of the locks that a client's last entry asked for, or nil; its link alone uses this
}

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
