package election

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Leader describes the current leader of an election: the holder of its lock, not the Raft leader. The zero Leader
// means that there is none or, from Observe, that the node cannot know it.
type Leader struct {
	Session sessions.ID   // the session that holds the lock
	Owner   string        // the session's display name; empty if the session had ended
	Replica uint64        // its process: a Raft replica ID, or a client number if the process runs no replica; sessions.IsClient tells which
	Token   fencing.Token // the fencing token that the leader got with the lock
	Value   string        // the value that the leader publishes
}

// None reports whether there is no leader.
func (l Leader) None() bool { return l.Token.IsZero() }

// A Candidate is a process that waits to lead.
type Candidate struct {
	Session sessions.ID // the session that waits for the lock
	Owner   string      // the session's display name
	Replica uint64      // as in Leader
	Value   string      // the value that it publishes
	Since   time.Time   // when it began to wait, by its own wall clock; for display only
}

// LeaderOf returns the leader, or an error matching ErrNoLeader. It is linearizable, but
// the leader may have changed by the time it returns. Other errors are those of
// quorumlock.Node.Describe.
func LeaderOf(ctx context.Context, node *quorumlock.Node, name string) (Leader, error) {
	info, err := node.Describe(ctx, name)
	if err != nil {
		return Leader{}, err
	}
	l, _ := leaderFromLock(info)
	if l.None() {
		return Leader{}, fmt.Errorf("%w: %q", ErrNoLeader, name)
	}
	return l, nil
}

// leaderFromLock returns the lock's exclusive holder as the leader. requestSeq is the sequence number of its lock
// request, as in the field quorumlock.Event.Hold. A holder that has released the lock is not the leader, even while
// MinHold keeps the lock from being granted again.
func leaderFromLock(info quorumlock.LockInfo) (l Leader, requestSeq uint64) {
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

// Observe yields the current leader, and then each change in order, as the local replica learns of it: a new leader, no
// leader, or a new value from the same leader. Between two leaders it always yields the zero Leader. A leader whose
// restarted process resumed the lock (see package remote) has a new token, and so counts as a new leader.
//
// A node that has lost contact with a quorum cannot know the leader. Observe then yields the zero Leader and goes on.
// Once contact is back, it yields the current leader, which may be the same as before. With the default timeouts, the
// zero Leader comes within 6 s on a replica. A client or an instance may notice only when its lease ends, so it takes
// at most its session TTL plus 4 s. A Raft election or a reconnection that takes less than 2 s does not cause it. A
// leader that Observe names may thus have been replaced already: only a [Term] shows that this process leads.
//
// If the reader falls far behind, or its replica receives a snapshot, the sequence skips the intermediate changes and
// continues with the current leader. The sequence ends, with an error as its last pair, when ctx ends or the node
// closes. Errors are those of quorumlock.Node.Watch, and ErrInvalid.
func Observe(ctx context.Context, node *quorumlock.Node, name string) iter.Seq2[Leader, error] {
	return func(yield func(Leader, error) bool) {
		if err := check.Name(name); err != nil {
			yield(Leader{}, err)
			return
		}
		o := observer{node: door.Core(node), name: name, yield: yield}
		if err := o.run(ctx); err != nil {
			yield(Leader{}, err)
		}
	}
}

// An observer derives the leader of one election from Watch events. A replica of 21f55865 or afb84e41, which no handshake
// can tell from d59d7776, matches the name as a prefix. So the observer skips the events of other locks.
type observer struct {
	node        *node.Node
	name        string
	yield       func(Leader, error) bool
	current     Leader
	requestSeq  uint64  // identifies the leader's hold within its session; the token cannot, since it may change
	synced      bool    // whether the watch has delivered its initial snapshot
	lastYielded *Leader // the last value yielded, or nil
}

// run yields the leaders. It returns nil once the reader has stopped, or else the error that ends the sequence.
func (o *observer) run(ctx context.Context) error {
	err := o.watch(ctx)
	for err == node.ErrContactLost {
		if !o.forgetLeader() {
			return nil
		}
		// A new watch starts with a linearizable read. The old one would first replay the leaders of the outage.
		if err = o.node.SessionManager().AwaitContact(ctx); err == nil {
			err = o.watch(ctx)
		}
	}
	hasStarted := o.lastYielded != nil
	if hasStarted && err != nil && errors.Is(err, ctx.Err()) {
		return ctx.Err() // as in Watch, only a sequence that never started blames the quorum
	}
	return err
}

// watch yields the leaders that one watch shows. It returns nil once the reader has stopped.
func (o *observer) watch(ctx context.Context) error {
	for e, err := range o.node.WatchLock(ctx, o.name) {
		if err != nil {
			return err
		}
		o.handleEvent(e)
		if !o.maybeYield() {
			break
		}
	}
	return nil
}

// forgetLeader prepares for a new watch, and yields the zero Leader if the reader knows of a leader. It returns false
// once the reader has stopped.
func (o *observer) forgetLeader() bool {
	o.current, o.synced = Leader{}, false
	if o.lastYielded == nil || o.lastYielded.None() {
		return true
	}
	o.lastYielded = new(Leader)
	return o.yield(Leader{}, nil)
}

// handleEvent updates the current leader from a watch event.
func (o *observer) handleEvent(e quorumlock.Event) {
	switch e.Kind {
	case quorumlock.EventSnapshot:
		for _, l := range e.Locks {
			if l.Name == o.name {
				o.current, o.requestSeq = leaderFromLock(l)
			}
		}
	case quorumlock.EventSynced:
		o.synced = true
	case quorumlock.EventMissed:
		o.current, o.synced = Leader{}, false
	default:
		if e.Name == o.name {
			o.applyChange(e)
		}
	}
}

// applyChange applies an event that concerns the election's own lock.
func (o *observer) applyChange(e quorumlock.Event) {
	if e.Kind == quorumlock.EventGranted && e.Mode == quorumlock.ModeExclusive {
		o.current, o.requestSeq = Leader{Session: e.Session, Owner: e.Owner, Replica: e.Session.Replica, Token: e.Token, Value: e.Value}, e.Hold
		return
	}
	if e.Session != o.current.Session || e.Hold != o.requestSeq {
		return
	}
	switch e.Kind {
	case quorumlock.EventReleased, quorumlock.EventKept, quorumlock.EventLost, quorumlock.EventDowngraded:
		// EventKept is a release after which MinHold still blocks the next grant.
		o.current = Leader{}
	case quorumlock.EventSettled: // the same hold has a new token, as when a restarted process resumes it
		o.current.Token = e.Token
	case quorumlock.EventValue:
		o.current.Value = e.Value
	}
}

// maybeYield yields the leader if it has changed. It returns false once the reader has stopped.
func (o *observer) maybeYield() bool {
	if !o.synced || o.lastYielded != nil && *o.lastYielded == o.current {
		return true
	}
	leaderReplaced := o.lastYielded != nil && !o.lastYielded.None() && !o.current.None() && o.lastYielded.Token != o.current.Token
	o.lastYielded = new(o.current)
	if leaderReplaced && !o.yield(Leader{}, nil) {
		return false
	}
	return o.yield(o.current, nil)
}
