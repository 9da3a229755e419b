package quorumlock

import (
	"context"
	"iter"

	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// This file has the methods that read the replicated lock state machine, whose rules are in internal/state/lockfsm.

// Describe returns the holders and waiters of the named lock. Both lists are empty for a free lock.
//
// Describe is linearizable: it reflects every call that returned earlier, on any replica. A call whose ctx ended is
// cleaned up in the background, for example by removing it from the wait queue. Reads on the replica where that call
// was made reflect the cleanup at once, and reads on other replicas do once they have applied it.
//
// The error matches ErrInvalid, ErrClosed, or ctx's error if ctx ends first (see [ErrNoQuorum]).
func (n *Node) Describe(ctx context.Context, name string) (LockInfo, error) {
	return n.impl().Reader().Describe(ctx, name)
}

// List returns an iterator over the locks in use whose names begin with prefix, sorted by name. A lock is in use while
// it is held, has waiters, or is unavailable for a while after a loss (see [LockDelay]). An empty prefix matches all
// names.
//
// List does not pause the application of Raft entries, so the result is not a consistent snapshot. Each lock is shown
// as it was at some moment after the iteration began, if it was still in use then. A lock that is in use throughout is
// always included, and a lock that is acquired or freed during the iteration may be missing. The iterator may be
// reused, also concurrently, and each use starts a new listing.
//
// The first listing of a prefix scans the names of all locks and sorts the matches. The replica caches them for about
// 30 seconds after their last use, so the cost of later listings is proportional to what they yield.
//
// The names of the fast tier (see [FastPrefix]) are not replicated: they are partitioned into slots, each owned by one
// replica. A listing that may include fast names waits for those owners. If an owner has died, that takes up to eight
// election timeouts.
//
// On an error, the iterator yields a zero LockInfo with the error, and stops. The errors are those of [Node.Describe].
func (n *Node) List(ctx context.Context, prefix string) iter.Seq2[LockInfo, error] {
	return n.ListAfter(ctx, prefix, "" /* after */)
}

// ListAfter is like [Node.List], but yields only names that sort after the given name, which need not be in use. To
// paginate, stop after each page and pass its last name to the next call. Each call is a separate listing, and skips
// the earlier names at no cost.
func (n *Node) ListAfter(ctx context.Context, prefix, after string) iter.Seq2[LockInfo, error] {
	return n.impl().Reader().ListAfter(ctx, prefix, after)
}

// Watch returns an iterator over every change to the locks whose names begin with prefix, in log order, as this node's
// replica applies it. An empty prefix matches all strict (not fast) names. With several Raft groups (Options.Groups),
// events are ordered within each group, and therefore for each name, but not across groups.
//
// Watch starts with a snapshot. Each EventSnapshot shows a few of the locks in use. Once a lock has been shown, its
// changes are reported too, even while the snapshot continues. EventSynced marks the end of the snapshot.
//
// A change wakes only the watchers of its lock. The node buffers the changes of watched locks, shared by all watchers. A
// watcher may fall behind by 16,384 of them, or by four for each lock in use if that is more and takes at most about
// 128 MiB. If it falls further behind, or the replica receives a Raft snapshot, the watcher gets EventMissed and a new
// snapshot, so no change is skipped silently. The buffer costs nothing while there are no watchers.
//
// A client (a node without a replica) watches through the replica that it is connected to. If the connection breaks,
// Watch continues on another replica, with EventMissed and a new snapshot.
//
// Fast locks are reported only if prefix begins with [FastPrefix], because watching them is costly in two ways. They
// may have a hundred times as many changes. And such a watch makes the replicas own and serve every slot, whereas an
// unused slot normally has no owner.
//
// When ctx ends or the node is closed, the iterator yields a zero Event with an error, and stops. The error is
// ErrClosed or ctx's error, which also matches ErrNoQuorum if the snapshot could not start.
func (n *Node) Watch(ctx context.Context, prefix string) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		if err := check.Context(ctx); err != nil {
			yield(Event{}, err)
			return
		}
		n.impl().Reader().Watch(ctx, prefix, yield)
	}
}

// Sessions returns the live sessions, sorted by ID. It is linearizable, and returns the errors of [Node.Describe]. A
// lock with a [MinHold] can stay reserved after its session has ended, and is then not counted in any session.
//
// A process has a separate session in each fast-tier slot that it uses (see [Node.Slots]). Sessions includes those that
// have a hold or a wait, unless the slot's owner does not respond within an election timeout.
func (n *Node) Sessions(ctx context.Context) ([]SessionInfo, error) {
	return n.impl().Reader().Sessions(ctx)
}

// Clients returns the clients known to the cluster, sorted by client number. It is linearizable, except for the
// information about links (the clients' connections to replicas). It returns the errors of [Node.Describe].
func (n *Node) Clients(ctx context.Context) ([]ClientInfo, error) {
	return n.impl().Role().Clients(ctx)
}

// Jobs returns the scheduled jobs (see [Node.ClaimTick]) whose names begin with prefix, sorted by name. That includes
// the jobs of election.Cron that have had no run yet. It is linearizable, and returns the errors of [Node.Describe].
func (n *Node) Jobs(ctx context.Context, prefix string) ([]JobInfo, error) {
	registers, err := n.impl().Reader().Jobs(ctx, prefix)
	return cron.FoldMarks(registers, prefix), err
}

// Slots returns the slots of the fast tier, in order. A slot is a partition of the fast names. ([Hold.Slots] is
// unrelated: it returns permits of a semaphore.)
//
// The ownership of the slots is linearizable. Each owner has one election timeout to report the contents of its slot.
// Slots returns the errors of [Node.Describe].
func (n *Node) Slots(ctx context.Context) ([]SlotInfo, error) { return n.impl().FastTier().Slots(ctx) }

// AllowStale returns a context that lets reads succeed without a quorum. On a replica, Describe, List, Watch, Sessions,
// Clients, Jobs and Admin.Members then contact no other replica. They return the locally applied state, which may be
// stale and excludes the fast tier.
//
// AllowStale is for operators who want to see who held which lock in a cluster that has lost its quorum. A program must
// not base decisions on the results.
func AllowStale(ctx context.Context) context.Context { return protocol.AllowStale(ctx) }
