package election

import (
	"context"
	"fmt"
	"iter"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Leader describes the current leader. The zero Leader means that there is none.
type Leader struct {
	Session sessions.ID
	Owner   string // of the session; empty if the session had ended
	Replica uint64
	Token   fencing.Token // of the term
	Value   string        // the value that the leader publishes
}

// None reports whether there is no leader.
func (l Leader) None() bool { return l.Token.IsZero() }

// A Candidate is a replica that waits to lead.
type Candidate struct {
	Session sessions.ID
	Owner   string
	Replica uint64
	Value   string    // the value that it publishes
	Since   time.Time // by the candidate's wall clock; for display
}

// LeaderOf returns the leader, or an error matching ErrNoLeader. It is linearizable, but
// the leader may have changed by the time it returns. Other errors are those of
// quorumlock.Node.Describe.
func LeaderOf(ctx context.Context, node *quorumlock.Node, name string) (Leader, error) {
	info, err := node.Describe(ctx, name)
	if err != nil {
		return Leader{}, err
	}
	l, _ := leaderIn(info)
	if l.None() {
		return Leader{}, fmt.Errorf("%w: %q", ErrNoLeader, name)
	}
	return l, nil
}

// leaderIn returns who leads by what is known of the lock: whoever holds it alone. One
// that has released it, and is only kept from others by a MinHold, leads no more. hold is
// the number of the leader's hold.
func leaderIn(info quorumlock.LockInfo) (l Leader, hold uint64) {
	for _, h := range info.Holders {
		if h.Mode == quorumlock.ModeExclusive && !h.Released {
			return Leader{Session: h.Session, Owner: h.Owner, Replica: h.Replica, Token: h.Token, Value: h.Value}, h.Hold
		}
	}
	return Leader{}, 0
}

// Candidates returns the waiting candidates in the order in which they will lead, without
// the leader. Errors are those of quorumlock.Node.Describe.
func Candidates(ctx context.Context, node *quorumlock.Node, name string) ([]Candidate, error) {
	info, err := node.Describe(ctx, name)
	if err != nil {
		return nil, err
	}
	var all []Candidate
	for _, w := range info.Waiters {
		if w.Mode == quorumlock.ModeExclusive {
			all = append(all, Candidate{Session: w.Session, Owner: w.Owner, Replica: w.Replica, Value: w.Value, Since: w.Since})
		}
	}
	return all, nil
}

// Observe yields the current leader, and then each change in order, as this node's own
// replica learns of it: a new leader, no leader, or another value of the same leader.
// Between two leaders it always yields the zero Leader. A leader whose process was resumed
// (see package remote) has a new token, and so counts as a new leader.
//
// A reader that falls far behind, and one whose replica received a snapshot, continues with
// the leader at that time; changes in between are left out. The sequence ends, with an
// error as its last pair, when ctx ends or the node closes. Errors are those of
// quorumlock.Node.Watch, and ErrInvalid.
func Observe(ctx context.Context, node *quorumlock.Node, name string) iter.Seq2[Leader, error] {
	return func(yield func(Leader, error) bool) {
		if name == "" || len(name) > quorumlock.MaxNameLen || !utf8.ValidString(name) {
			yield(Leader{}, &quorumlock.InvalidError{What: "name", Value: strconv.Quote(name), Rule: fmt.Sprintf("must be 1 to %d bytes of UTF-8", quorumlock.MaxNameLen)})
			return
		}
		o := observer{name: name}
		for e, err := range node.Watch(ctx, name) {
			if err != nil {
				yield(Leader{}, err)
				return
			}
			if o.note(e); !o.report(yield) {
				return
			}
		}
	}
}

// An observer follows one lock in what Watch tells of all that begin with its name.
type observer struct {
	name   string
	now    Leader
	hold   uint64 // with the session, it identifies the leader's hold, whose token may change
	synced bool
	told   *Leader // what was yielded last
}

func (o *observer) note(e quorumlock.Event) {
	switch e.Kind {
	case quorumlock.EventSnapshot:
		for _, l := range e.Locks {
			if l.Name == o.name {
				o.now, o.hold = leaderIn(l)
			}
		}
	case quorumlock.EventSynced:
		o.synced = true
	case quorumlock.EventMissed:
		o.now, o.synced = Leader{}, false
	default:
		if e.Name == o.name {
			o.change(e)
		}
	}
}

func (o *observer) change(e quorumlock.Event) {
	if e.Kind == quorumlock.EventGranted && e.Mode == quorumlock.ModeExclusive {
		o.now, o.hold = Leader{Session: e.Session, Owner: e.Owner, Replica: e.Session.Replica, Token: e.Token, Value: e.Value}, e.Hold
		return
	}
	if e.Session != o.now.Session || e.Hold != o.hold {
		return
	}
	switch e.Kind {
	case quorumlock.EventReleased, quorumlock.EventKept, quorumlock.EventLost, quorumlock.EventDowngraded:
		o.now = Leader{}
	case quorumlock.EventSettled:
		o.now.Token = e.Token
	case quorumlock.EventValue:
		o.now.Value = e.Value
	}
}

// report yields the leader if it has changed, and returns false once the reader has stopped.
func (o *observer) report(yield func(Leader, error) bool) bool {
	if !o.synced || o.told != nil && *o.told == o.now {
		return true
	}
	succeeds := o.told != nil && !o.told.None() && !o.now.None() && o.told.Token != o.now.Token
	o.told = new(o.now)
	if succeeds && !yield(Leader{}, nil) {
		return false
	}
	return yield(o.now, nil)
}
