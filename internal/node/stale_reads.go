package node

import (
	"context"
	"iter"

	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/locktype"
)

// Members lists the cluster's replicas.
func (in *Instance) Members(ctx context.Context) ([]locktype.Member, error) {
	if h := in.hostedForStaleRead(ctx); h != nil {
		// A removed replica forgets the members shortly before it stops.
		if members, err := h.Members(ctx); len(members) > 0 && h.Err() == nil {
			return members, err
		}
	}
	return in.Client.Members(ctx)
}

// Clients lists the cluster's clients, which include all instances.
func (in *Instance) Clients(ctx context.Context) ([]locktype.ClientInfo, error) {
	if h := in.hostedForStaleRead(ctx); h != nil {
		if clients, err := h.Clients(ctx); h.Err() == nil {
			return clients, err
		}
	}
	return in.Client.Clients(ctx)
}

// hostedForStaleRead returns the hosted replica if ctx allows a stale read and the replica has caught up. Until then it
// would show held locks as free. A founder leads before it is ready.
func (in *Instance) hostedForStaleRead(ctx context.Context) *hostedReplica {
	if !protocol.StaleAllowed(ctx) {
		return nil
	}
	if h := in.hosted(); h != nil && (h.local.Manager.IsReady() || h.Leader() == h.local.ReplicaID()) {
		return h
	}
	return nil
}

// streamStale runs a stale read with many results at the hosted replica. It reports false if the client must make or
// complete the read.
func streamStale[T any](ctx context.Context, in *Instance, read func(protocol.Reader, func(T, error) bool), yield func(T, error) bool) bool {
	h := in.hostedForStaleRead(ctx)
	if h == nil {
		return false
	}
	isInterrupted := false
	read(h.node.reader, func(v T, err error) bool {
		isInterrupted = err != nil && h.Err() != nil
		return !isInterrupted && yield(v, err)
	})
	return !isInterrupted
}

// A staleReader passes stale reads to the hosted replica, and all others to the client. The client also completes a
// read whose replica stops, since the instance goes on.
type staleReader struct {
	client protocol.Reader
	in     *Instance
}

// readOnce runs a read that has a single result.
func readOnce[T any](ctx context.Context, r staleReader, read func(protocol.Reader) (T, error)) (T, error) {
	if h := r.in.hostedForStaleRead(ctx); h != nil {
		if v, err := read(h.node.reader); h.Err() == nil {
			return v, err
		}
	}
	return read(r.client)
}

func (r staleReader) Describe(ctx context.Context, name string) (locktype.LockInfo, error) {
	return readOnce(ctx, r, func(from protocol.Reader) (locktype.LockInfo, error) { return from.Describe(ctx, name) })
}

func (r staleReader) Sessions(ctx context.Context) ([]locktype.SessionInfo, error) {
	return readOnce(ctx, r, func(from protocol.Reader) ([]locktype.SessionInfo, error) { return from.Sessions(ctx) })
}

func (r staleReader) Jobs(ctx context.Context, prefix string) ([]locktype.JobInfo, error) {
	return readOnce(ctx, r, func(from protocol.Reader) ([]locktype.JobInfo, error) { return from.Jobs(ctx, prefix) })
}

func (r staleReader) ListAfter(ctx context.Context, prefix, after string) iter.Seq2[locktype.LockInfo, error] {
	return func(yield func(locktype.LockInfo, error) bool) {
		last := after
		list := func(from protocol.Reader, yield func(locktype.LockInfo, error) bool) {
			from.ListAfter(ctx, prefix, after)(yield)
		}
		if streamStale(ctx, r.in, list, func(l locktype.LockInfo, err error) bool {
			last = l.Name
			return yield(l, err)
		}) {
			return
		}
		r.client.ListAfter(ctx, prefix, last)(yield)
	}
}

// Watch stays with the client once it has moved there, since a later hosted replica could be behind the events that it
// has reported.
func (r staleReader) Watch(ctx context.Context, prefix string, yield func(locktype.Event, error) bool) {
	if !shard.IsFast(prefix) { // a replica has no copy of the fast tier
		started := false
		watch := func(from protocol.Reader, yield func(locktype.Event, error) bool) {
			from.Watch(ctx, prefix, yield)
		}
		if streamStale(ctx, r.in, watch, func(e locktype.Event, err error) bool {
			started = true
			return yield(e, err)
		}) {
			return
		}
		if err := r.in.Manager.Err(); err != nil {
			yield(locktype.Event{}, err)
			return
		}
		if started && !yield(locktype.Event{Kind: locktype.EventMissed}, nil) {
			return
		}
	}
	r.client.Watch(ctx, prefix, yield)
}
