package quorumlock

import (
	"context"
	"iter"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// This file has the reads of the replicated state machine. Its rules are in internal/state/lockfsm.

// Describe returns the holders and waiters of a lock. It is linearizable: it shows the
// effect of every call that returned before, on any replica. What a call left behind when
// its ctx ended, such as a place in the queue, is already gone from reads on the replica
// where it was called, and from reads on others once they have applied that. For a free
// name, Holders and Waiters are empty. Errors match ErrInvalid, ErrClosed, or ctx's error
// if ctx ended first: see ErrNoQuorum.
func (n *Node) Describe(ctx context.Context, name string) (LockInfo, error) {
	return n.impl().Reader().Describe(ctx, name)
}

// List yields the locks in use whose names begin with prefix, in the order of their names.
// A lock is in use while it is held, waited for or kept back by a LockDelay. An empty
// prefix matches all names.
//
// Each lock is shown as it was at some moment after List began, if it was still in use
// then. Different locks may be shown at different moments, since List never holds up the
// log. A lock that is in use all the while is always shown; one that is taken or freed
// meanwhile may be missing. The sequence can be used again, which begins a new list, and by
// several goroutines at once.
//
// The first list of a prefix reads the names of all locks, and sorts those that match. The
// replica keeps them for about 30 seconds after their last use, and later lists cost only
// as much as they yield.
//
// A list that may contain fast names waits for the owners of their slots: after the death of
// one, for up to eight election timeouts.
//
// An error ends the sequence, as its last pair, with a zero LockInfo. Errors are those of
// Describe.
func (n *Node) List(ctx context.Context, prefix string) iter.Seq2[LockInfo, error] {
	return n.ListAfter(ctx, prefix, "")
}

// ListAfter is List for the names that sort after a name, which need not be in use. To read
// a list in pages, stop after each page and pass its last name to the next call. Each call
// is a list of its own, and skips the earlier names at no cost.
func (n *Node) ListAfter(ctx context.Context, prefix, after string) iter.Seq2[LockInfo, error] {
	return n.impl().Reader().ListAfter(ctx, prefix, after)
}

// Watch yields every change of the locks whose names begin with prefix, in the order of the
// log, as this node's replica applies it. An empty prefix matches all names. With several
// groups (Options.Groups) the order holds within each group, and so for each name, but not
// between groups.
//
// Watch starts with a snapshot. Events of kind EventSnapshot show the locks in use, a few
// at a time, each followed by its changes; EventSynced says that the snapshot is complete.
// The node keeps some ten thousand changes for all readers together. A reader that falls
// further behind gets EventMissed and a new snapshot, and so does one whose replica
// received a snapshot: no change is skipped silently. Without readers, Watch costs nothing.
//
// A client (package remote) watches through the replica behind its link. If the link breaks, Watch goes on through
// another one, with EventMissed and a new snapshot.
//
// Names of the fast tier are watched with a prefix that begins with FastPrefix. Others show none of them: there may be a hundred
// times as many changes there, and to watch them keeps all slots of the tier in use.
//
// The sequence ends when ctx ends or the node is closed, with an error and a zero Event as
// its last pair: ctx's error, which also matches ErrNoQuorum if the snapshot could not
// begin, or ErrClosed.
func (n *Node) Watch(ctx context.Context, prefix string) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		if err := check.Context(ctx); err != nil {
			yield(Event{}, err)
			return
		}
		n.impl().Reader().Watch(ctx, prefix, yield)
	}
}

// Sessions returns the live sessions in the order of their ids. It is linearizable, and its
// errors are those of Describe. Holds that MinHold keeps after the end of their session
// belong to none.
//
// A process has a session of its own in each slot of the fast tier that it uses. Of these, Sessions shows those that hold or wait for
// something, unless the owner of the slot does not answer within an election timeout: see Node.Slots.
func (n *Node) Sessions(ctx context.Context) ([]SessionInfo, error) {
	return n.impl().Reader().Sessions(ctx)
}

// Clients returns the clients that the cluster knows, in the order of their numbers. It is linearizable but for what
// concerns links, and its errors are those of Describe.
func (n *Node) Clients(ctx context.Context) ([]ClientInfo, error) {
	return n.impl().Role().Clients(ctx)
}

// Jobs returns the jobs whose names begin with prefix, in the order of their names. It is
// linearizable, and its errors are those of Describe.
func (n *Node) Jobs(ctx context.Context, prefix string) ([]JobInfo, error) {
	return n.impl().Reader().Jobs(ctx, prefix)
}

// Slots returns the slots of the fast tier, in order. Who owns them is linearizable, and the errors are those of Describe. Each owner
// has an election timeout to say what is in its slot.
func (n *Node) Slots(ctx context.Context) ([]SlotInfo, error) { return n.impl().Tier().Slots(ctx) }

// AllowStale returns a context with which Describe, List, Watch, Sessions, Clients, Jobs and Admin.Members ask nobody on a
// replica. They show what it has applied, which may be out of date, and nothing of the fast tier. It is for people who look
// at a cluster that has no majority, to see who held what. A program must decide nothing by it.
func AllowStale(ctx context.Context) context.Context { return protocol.AllowStale(ctx) }
