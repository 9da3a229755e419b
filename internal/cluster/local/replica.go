package local

import (
	"context"
	"sync/atomic"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Replica is a State whose log is replicated by Raft. It adds access to the Raft host, which runs one engine per Raft
// group. It also initializes a new cluster.
type Replica struct {
	*State
	host attachedHost

	// graceEnd is the process uptime, in nanoseconds, at which the grace period ends, or 0 if there is none. During
	// that period no lock is granted, since a cluster that this one replaces may still have valid leases.
	graceEnd atomic.Int64
}

// NewReplica returns a Replica with an empty state. The caller may add observers with State.Observe. It then starts a
// Raft host on the state machines that State.Machines returns, and calls Attach and Start.
func NewReplica(e *proc.Env, cfg session.Config, hooks Hooks) *Replica {
	r := new(Replica)
	cfg.Replicated = true
	r.State = New(e, cfg, &r.host, hooks)
	return r
}

// Attach connects the Raft host that drives the state machines. The host may have applied entries already.
func (r *Replica) Attach(host raft.Host, id raft.Identity) {
	r.host.Store(&host)
	r.SetIncarnation(id)
}

// Start records this incarnation (run of the process) in the log of each group, and starts expiring leases in the
// groups that this replica leads.
func (r *Replica) Start(s Startup) {
	r.schedule = r.Schedule()
	r.startWith(func(g *Group) { groupBooter{g, r}.recordIncarnation(s) })
}

// GoWhenReady is like Go, but runs f only once startup is complete, and not at all if the node stops first.
func (r *Replica) GoWhenReady(f func()) {
	r.Go(func() {
		if r.Manager.Ready(r.Ctx) == nil {
			f()
		}
	})
}

// Host returns the Raft host, or nil before Attach. Calls may arrive long before that, since a replica with
// Options.Peers and an empty directory gets its ID after Open has returned. A successful read proves that there is a host.
func (r *Replica) Host() raft.Host { return r.host.get() }

// Observation is like raft.Host.Observe. Before Attach, it is empty.
func (r *Replica) Observation() (o raft.Observation) {
	if host := r.Host(); host != nil {
		o = host.Observe()
	}
	return o
}

// Lag is like raft.Host.Lag. Before Attach, there is none.
func (r *Replica) Lag() (lag raft.Lag) {
	if host := r.Host(); host != nil {
		lag = host.Lag()
	}
	return lag
}

// Connect is like raft.Host.Connect. Before Attach, it fails.
func (r *Replica) Connect(ctx context.Context, to uint64) (raft.Stream, error) {
	if host := r.Host(); host != nil {
		return host.Connect(ctx, to)
	}
	return nil, raft.ErrDropped
}

// Leader is like raft.Log.Leader. Before Attach, there is none.
func (r *Replica) Leader(group int) (replica, term uint64) {
	if r.Host() == nil {
		return 0, 0
	}
	return r.Engine(group).Leader()
}

// Schedule returns the schedule of the host's timers, or nil if it has none.
func (r *Replica) Schedule() *raft.Schedule {
	if host, ok := r.Host().(raft.ScheduledHost); ok {
		return host.Schedule()
	}
	return nil
}

// Engine returns the engine of a group. There must be a host.
func (r *Replica) Engine(group int) raft.Engine { return r.Host().Group(group) }

// GroupStatus returns this replica's view of each group.
func (r *Replica) GroupStatus() []locktype.GroupStatus {
	all := make([]locktype.GroupStatus, len(r.Groups))
	for i, g := range r.Groups {
		s := &all[i]
		if s.Leader, s.Term = r.Leader(i); r.Host() != nil {
			s.Snapshot = r.Engine(i).SnapshotIndex()
		}
		g.Machine.View(func(state lockfsm.View) {
			s.Applied, s.SnapshotAt = g.Machine.ProgressLocked() // the applied index, and the time of the last snapshot
			// Waiting is the current number of waiters. Grants and Queued are totals since startup.
			s.Locks, s.Token, s.Waiting, s.Grants, s.Queued = state.Locks(), state.Token(), state.Waiting(), g.grants, g.queued
		})
	}
	return all
}

// attachedHost implements Logs on top of the host.
type attachedHost struct{ atomic.Pointer[raft.Host] }

func (a *attachedHost) get() raft.Host {
	if host := a.Load(); host != nil {
		return *host
	}
	return nil
}

func (a *attachedHost) Log(group int) raft.Log {
	if host := a.get(); host != nil {
		return host.Group(group)
	}
	return nil
}

func (a *attachedHost) Close() error {
	if host := a.get(); host != nil {
		return host.Close()
	}
	return nil
}
