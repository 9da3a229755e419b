package machine

import (
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
)

// HeldError tells why a name cannot be had now. It names at most so many holders and no waiter, so
// its cost does not depend on the length of the queue.
func HeldError(state lockfsm.View, name string, most int) *locktype.HeldError {
	e := &locktype.HeldError{Name: strings.Clone(name)}
	if l := state.Queue(name); l != nil {
		e.Holders, e.Limit, e.Taken, e.Delayed = holders(state, l, most), int(l.Limit()), int(l.Taken()), l.Delayed()
		e.Ahead = l.Waiting()
		if l.Holding() > 0 {
			e.Mode = ModeOf(l)
		}
	}
	return e
}

// A Refusal is a HeldError with all holders, taken under the state machine's lock and completed without it.
type Refusal struct {
	held    *locktype.HeldError
	holders func() []locktype.Holder // nil if held has them all
	granted holdID                   // the caller's own claim, if that is among the holders
}

// RefusalLocked tells a call of this process why a name cannot be had now. own is its claim, if the log has
// it. The lock is held as for an entry.
func (m *Machine) RefusalLocked(own *queue.Claim, name string) *Refusal {
	state, r := m.ViewLocked(), new(Refusal)
	if l := state.Queue(name); l != nil && l.Holding() > fewHolders {
		r.held, r.holders = HeldError(state, name, 0), m.lists.now(state, l)
	} else {
		r.held = HeldError(state, name, fewHolders)
	}
	if own == nil {
		return r
	}
	r.held.Ahead = 0
	for _, p := range own.Parts() {
		if l := p.Queue(); l != nil && l.Name == name {
			r.held.Ahead = p.Ahead()
		}
	}
	if own.Holds() { // it was granted since its caller gave up, and is not in that caller's way
		r.granted = holdID{own.Session, own.Seq}
	}
	return r
}

// HeldError returns the error for the caller. Its cost may grow with the holders, so no lock is to be held.
func (r *Refusal) HeldError() *locktype.HeldError {
	held := *r.held
	if r.holders != nil {
		held.Holders = r.holders()
	}
	if r.granted != (holdID{}) {
		held.Holders = slices.DeleteFunc(slices.Clone(held.Holders), func(h locktype.Holder) bool { return idOf(&h) == r.granted })
	}
	return &held
}

func (r *Refusal) Error() string { return r.HeldError().Error() }

// Unwrap makes errors.Is find ErrHeld.
func (r *Refusal) Unwrap() error { return errs.ErrHeld }
