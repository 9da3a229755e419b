// Package quorumlock embeds distributed locks in an application, with no server to run.
// Five replicas of the application link it, and a Raft group inside their processes decides
// who holds each lock.
//
//	node, err := quorumlock.Open(quorumlock.Options{ ... })
//	err = node.Do(ctx, "invoice/4711", func(ctx context.Context, token fencing.Token) error {
//		return pay(ctx, token)
//	})
//	err = node.Shutdown(ctx)
//
// # Promises
//
// There is at most one exclusive holder at a time: a minority refuses. Every grant carries
// a fencing token, which only grows for its name. A holder learns that it lost a lock by
// its own clock, before anyone else can be granted it, unless an operator forced it out.
// Nothing leaks: a cancelled wait leaves no waiter, a dead session leaves no hold, and an
// idle name costs nothing.
//
// # Kinds of lock
//
// A lock is exclusive, shared (Shared), or counted with numbered slots (Limit, Permits).
// AcquireAll takes several names at once without deadlock. MaxHold, MinHold and LockDelay
// bound a hold in time. Describe, List, Sessions and Watch report holders and waiters.
// Operators intervene with RequestYield, ForceRelease and ForceClose of Node.Admin.
//
// # What a lock cannot do
//
// A lock alone does not protect a store. A process can be paused between its last check of
// the lock and its write, for longer than its lease, and write when it wakes. The token
// protects the store, if the store checks it and refuses one older than the newest it has
// seen. Package fencing has guards for SQL databases and HTTP services.
//
// # Sessions
//
// A lock belongs to a session, and a session to a process. The node renews all sessions of
// its process together, at a cost that does not grow with the number of locks. When a
// session ends, its locks are released at once. Node.Acquire and Node.Do use the node's own
// session; OpenSession opens others.
//
// # Operations
//
// With Options.Peers, a replica that has lost its disk replaces itself when it restarts.
// Node.Admin returns the handle for operators. AddReplica, RemoveReplica and ReplaceReplica
// change the members, and Members lists them. Backup writes a file from which
// Options.Restore bootstraps a new cluster. Options.Zone, Groups, Quotas and TLS shape the
// cluster. Status and Stats observe one replica, also for package metrics.
// docs/OPERATIONS.md has the procedures.
//
// # Contexts
//
// A call whose ctx ends returns at once, with an error that matches ctx's error. The error
// also matches ErrHeld if the call waited in the queue, or ErrNoQuorum if a majority did
// not answer although there was time. The call leaves nothing behind. A ctx error is
// returned only if the caller's ctx has ended.
package quorumlock
