package protocol

import (
	"context"
	"iter"

	"github.com/quorumlock/quorumlock/locktype"
)

// A Reader serves the read operations of the API, with the semantics that quorumlock.Node documents. A replica reads
// its own state, and a client queries a replica. A third implementation wraps one of those two, and adds the locks that
// are kept in memory without replication (the fast tier).
type Reader interface {
	Describe(ctx context.Context, name string) (locktype.LockInfo, error)
	ListAfter(ctx context.Context, prefix, after string) iter.Seq2[locktype.LockInfo, error]
	Watch(ctx context.Context, prefix string, yield func(locktype.Event, error) bool)
	Sessions(ctx context.Context) ([]locktype.SessionInfo, error)
	Jobs(ctx context.Context, prefix string) ([]locktype.JobInfo, error)
}

type staleKey struct{}

// AllowStale returns a context that lets a Reader on a replica use its local state without confirming it with a quorum.
func AllowStale(ctx context.Context) context.Context { return context.WithValue(ctx, staleKey{}, true) }

// StaleAllowed reports whether ctx comes from AllowStale.
func StaleAllowed(ctx context.Context) bool { return ctx != nil && ctx.Value(staleKey{}) != nil }

type notableKey struct{}

// PreferNotable returns a context that lets Watch limit its snapshot to the notable locks: those with a waiter, or with a
// holder that publishes a value. They are usually few, however many locks are held. It is only a hint, because a replica
// of an earlier release ignores it, and because the events that follow still cover all locks.
func PreferNotable(ctx context.Context) context.Context {
	return context.WithValue(ctx, notableKey{}, true)
}

// NotablePreferred reports whether ctx has the hint of PreferNotable, which lets a watch limit its first snapshot.
func NotablePreferred(ctx context.Context) bool { return ctx != nil && ctx.Value(notableKey{}) != nil }

type oneLockKey struct{}

// PreferOneLock returns a context that lets Watch take its prefix for the whole name of a lock. A watcher of "tenant/1"
// is then not woken by "tenant/1000". It is only a hint, because a replica of an earlier release ignores it. The watch
// needs the same permission with and without the hint.
func PreferOneLock(ctx context.Context) context.Context {
	return context.WithValue(ctx, oneLockKey{}, true)
}

// OneLockPreferred reports whether ctx comes from PreferOneLock.
func OneLockPreferred(ctx context.Context) bool { return ctx != nil && ctx.Value(oneLockKey{}) != nil }

type oneJobKey struct{}

// PreferOneJob returns a context that lets Jobs take its prefix for the whole name of a job. Jobs then returns only the
// register of that name and its marks, so a read of "tenant/1" does not pay for "tenant/1000". It is only a hint, because
// a replica of an earlier release ignores it. The read needs the same permission with and without the hint.
func PreferOneJob(ctx context.Context) context.Context {
	return context.WithValue(ctx, oneJobKey{}, true)
}

// OneJobPreferred reports whether ctx comes from PreferOneJob.
func OneJobPreferred(ctx context.Context) bool { return ctx != nil && ctx.Value(oneJobKey{}) != nil }
