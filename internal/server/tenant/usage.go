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

// A Usage tracks the lock requests of one client that count toward the quotas of its tenant (a set of clients that
// share limits). The caller of each method must hold the mutex that guards the Tenant.
type Usage struct {
	Tenant *Tenant // nil in the zero Usage

	quotas         *quota.Set                             // nil if there are none
	account        quota.Account                          // the usage of per-client quotas
	reservations   map[sessionKey]map[uint64]*Reservation // by session, then request number, so ending a session is cheap
	awaitingResult []protocol.RequestID                   // admitted requests that the state machine has not reported on yet
	applied        map[int]uint64                         // by group: the last batch passed to ApplyEffect
}

// NewUsage returns the empty usage of a new client of the tenant.
func (t *Tenant) NewUsage() Usage {
	return Usage{Tenant: t, quotas: t.Quotas, applied: make(map[int]uint64), account: t.Quotas.NewAccount()}
}

// HasQuotas reports whether the tenant has any quota. It needs no lock.
func (u *Usage) HasQuotas() bool { return u.quotas != nil }

// Reserve reserves quota for a request that has no request number yet, until Cancel is called. HasQuotas must be true.
func (u *Usage) Reserve(name string, wait bool) (*Reservation, error) {
	r := u.newReservation([]string{name}, wait)
	if err := u.quotas.Admit(r.request, wait); err != nil {
		return nil, err
	}
	return r, nil
}

// Cancel undoes Reserve.
func (u *Usage) Cancel(r *Reservation) { u.quotas.Release(r.request, r.waiting()) }

// ErrRequestNumberReused is returned by Admit for a second request with the same request number.
var ErrRequestNumberReused = fmt.Errorf("%w: two lock requests have the same number", protocol.ErrMalformed)

// A sessionKey identifies a client's session in one group.
type sessionKey struct {
	group int
	seq   uint64
}

func sessionOf(id protocol.RequestID) sessionKey { return sessionKey{id.Group, id.Session} }

func (u *Usage) find(id protocol.RequestID) *Reservation {
	return u.reservations[sessionOf(id)][id.RequestSeq]
}

// newReservation returns a reservation for the given names. It does not count toward the quotas yet.
func (u *Usage) newReservation(names []string, wait bool) *Reservation {
	// A rule is the quota for one name prefix. Request.Rule saves a later lookup: it identifies the rule with the
	// longest prefix that matches the name. It is 0 if no rule matches or the request has several names.
	return &Reservation{request: quota.Request{Account: u.account, Rule: u.quotas.RuleOf(names[0], names), Names: names}, wait: wait}
}

// Admit reserves quota for a request. A resent batch is counted only once. The same request number in another batch is
// an error, because the state machine would accept it as a new request once the first has ended.
func (u *Usage) Admit(id protocol.RequestID, batch uint64, names []string, wait bool) error {
	if batch <= u.applied[id.Group] { // a duplicate batch has no effect
		return nil
	}
	if r := u.find(id); r != nil {
		if reserved := r.request.Names; r.batch != batch || reserved[0] != names[0] || r.wait != wait || len(names) > 1 && !slices.Equal(reserved, names) {
			return ErrRequestNumberReused
		}
		return nil
	}
	r := u.newReservation(names, wait)
	if err := u.quotas.Admit(r.request, wait); err != nil {
		return err
	}
	r.batch = batch
	u.add(id, r)
	u.awaitingResult = append(u.awaitingResult, id)
	return nil
}

func (u *Usage) add(id protocol.RequestID, r *Reservation) {
	if u.reservations == nil {
		u.reservations = make(map[sessionKey]map[uint64]*Reservation)
	}
	s := sessionOf(id)
	if u.reservations[s] == nil {
		u.reservations[s] = make(map[uint64]*Reservation)
	}
	u.reservations[s][id.RequestSeq] = r
}

// release returns the quota that a request has reserved.
func (u *Usage) release(id protocol.RequestID) {
	if r := u.find(id); r != nil {
		u.quotas.Release(r.request, r.waiting())
		s := sessionOf(id)
		if delete(u.reservations[s], id.RequestSeq); len(u.reservations[s]) == 0 {
			delete(u.reservations, s)
		}
	}
}

func (u *Usage) releaseSession(s sessionKey) {
	for _, r := range u.reservations[s] {
		u.quotas.Release(r.request, r.waiting())
	}
	delete(u.reservations, s)
}

// Clear releases the reservations of all admitted requests.
func (u *Usage) Clear() {
	for s := range u.reservations {
		u.releaseSession(s)
	}
}

// ApplyEffect updates the usage from an effect (a result of an applied log entry).
func (u *Usage) ApplyEffect(group int, e *lockfsm.Effect) {
	if u.quotas == nil {
		return
	}
	id := protocol.RequestID{Group: group, Session: e.Session.Seq, RequestSeq: e.RequestSeq}
	switch r := u.find(id); e.Kind {
	case lockfsm.Granted, lockfsm.Queued:
		if r == nil { // another replica admitted the request
			r = u.newReservation([]string{strings.Clone(e.Name)}, true /* wait */) // a grant turns the waiter into a holder below
			u.add(id, r)
			u.quotas.Charge(r.request, true /* waiting */)
		} else if e.Name != "" && !slices.Contains(r.request.Names, e.Name) { // another name of a request admitted elsewhere
			u.quotas.Release(r.request, r.waiting())
			r.wait, r.state, r.request.Names = true, stateQueued, append(r.request.Names, strings.Clone(e.Name))
			u.quotas.Charge(r.request, true /* waiting */)
		}
		if e.Kind == lockfsm.Granted {
			if r.waiting() {
				u.quotas.Granted(r.request)
			}
			r.state = stateGranted
		} else if r.state == stateProposed {
			r.state = stateQueued
		}
	case lockfsm.Refused:
		// The refusal ends a request that was only proposed. It also ends a request that was waiting in the queue, in
		// which case e.N is 1. In any other case a duplicate with the same ID was refused, and the original request
		// remains.
		if wasQueued := e.N == 1; r != nil && (r.state == stateProposed || wasQueued) {
			u.release(id)
		}
	case lockfsm.Released, lockfsm.Lost, lockfsm.Dequeued, lockfsm.RetainedForMinHold:
		// Each of these ends the request. RetainedForMinHold is a release after which the lock stays unavailable until
		// its minimum hold time has passed.
		u.release(id)
	case lockfsm.Ended: // the session has ended
		u.releaseSession(sessionOf(id))
	case lockfsm.BatchApplied: // e.N is the batch's number; the effects of all earlier batches have been seen
		if e.Cause != 0 { // the batch was not applied
			return
		}
		u.applied[group] = e.N
		u.awaitingResult = slices.DeleteFunc(u.awaitingResult, func(other protocol.RequestID) bool {
			r := u.find(other)
			switch {
			case r == nil || r.state != stateProposed:
				return true
			case other.Group == group && r.batch < e.N: // its batch was applied without it
				u.release(other)
				return true
			}
			return false
		})
	}
}

// Recount rebuilds the client's usage in one group from the state machine.
func (u *Usage) Recount(group int, state lockfsm.View, p *sessions.Process) {
	if u.quotas == nil {
		return
	}
	u.applied[group] = p.Batch
	for s := range u.reservations {
		if s.group == group {
			u.releaseSession(s)
		}
	}
	for session := range p.Sessions() {
		state.Claims(session.ID, func(claim *queue.Claim, name string) { // a claim is a lock request, granted or waiting
			id := protocol.RequestID{Group: group, Session: session.ID.Seq, RequestSeq: claim.Seq}
			if r := u.find(id); r != nil {
				r.request.Names = append(r.request.Names, strings.Clone(name))
				return
			}
			r := u.newReservation([]string{strings.Clone(name)}, !claim.Holds())
			if r.state = stateQueued; claim.Holds() {
				r.state = stateGranted
			}
			u.add(id, r)
		})
	}
	for s, reservations := range u.reservations {
		if s.group != group {
			continue
		}
		for _, r := range reservations {
			u.quotas.Charge(r.request, r.waiting())
		}
	}
}

// A Reservation is the quota that one lock request uses.
type Reservation struct {
	request quota.Request // Names is always set, even for a single name
	batch   uint64        // number of the batch in which the request was admitted
	wait    bool          // the request may wait for the lock
	state   reservationState
}

// waiting reports whether the request counts as a waiter.
func (r *Reservation) waiting() bool { return r.wait && r.state != stateGranted }

// A reservationState is the progress of a lock request in the state machine.
type reservationState uint8

const (
	stateProposed reservationState = iota
	stateQueued
	stateGranted
)
