package machine

import (
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
)

// HeldError builds the error that explains why a lock is not available: its holders, the total (Limit) and used (Taken)
// permits of a semaphore, and whether a lock delay blocks grants after a lost hold. It lists at most maxHolders holders
// and no waiters, so its cost does not depend on the length of the queue.
func HeldError(state lockfsm.View, name string, maxHolders int) *locktype.HeldError {
	e := &locktype.HeldError{Name: strings.Clone(name)}
	if q := state.Queue(name); q != nil {
		e.Holders, e.Limit, e.Taken, e.Delayed = holders(state, q, maxHolders), int(q.Limit()), int(q.Taken()), q.Delayed()
		e.Ahead = q.Waiting() // the number of waiters, all of which are ahead of a new request
		if q.Holding() > 0 {
			e.Mode = ModeOf(q)
		}
	}
	return e
}

// A Rejection is a lazily built HeldError that lists all holders. It is captured under the state machine's lock and
// completed without it.
type Rejection struct {
	held    *locktype.HeldError
	holders func() []locktype.Holder // nil if held already lists all holders
	granted holdID                   // the caller's own request, if it is among the holders
}

// RejectionLocked captures why a local caller cannot get the named lock. A lock request has one claim (place in a
// lock's queue) for each of its names. own is a claim of the caller's request, or nil if the state has none. The caller
// must hold m.mu for writing.
func (m *Machine) RejectionLocked(own *queue.Claim, name string) *Rejection {
	state, r := m.ViewLocked(), new(Rejection)
	if q := state.Queue(name); q != nil && q.Holding() > fewHolders {
		r.held, r.holders = HeldError(state, name, 0 /* maxHolders */), m.holderCache.lazyHolders(state, q)
	} else {
		r.held = HeldError(state, name, fewHolders)
	}
	if own == nil {
		return r
	}
	r.held.Ahead = 0
	for _, p := range own.Parts() { // all claims of the request
		if q := p.Queue(); q != nil && q.Name == name {
			r.held.Ahead = p.Ahead()
		}
	}
	if own.Holds() { // granted after the caller gave up; do not report it as a conflicting holder
		r.granted = holdID{own.Session, own.Seq}
	}
	return r
}

// HeldError builds the error for the caller. Its cost may grow with the number of holders, so call it without holding a
// lock.
func (r *Rejection) HeldError() *locktype.HeldError {
	held := *r.held
	if r.holders != nil {
		held.Holders = r.holders()
	}
	if r.granted != (holdID{}) {
		held.Holders = slices.DeleteFunc(slices.Clone(held.Holders), func(h locktype.Holder) bool { return idOf(&h) == r.granted })
	}
	return &held
}

func (r *Rejection) Error() string { return r.HeldError().Error() }

// Unwrap returns ErrHeld.
func (r *Rejection) Unwrap() error { return errs.ErrHeld }
