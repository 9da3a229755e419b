package local

import (
	"sync/atomic"
	"time"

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
	engines engines

	// graceEnd is the process uptime, in nanoseconds, at which the grace period ends, or 0 if there is none. During
	// that period no lock is granted, since a cluster that this one replaces may still have valid leases.
	graceEnd atomic.Int64
}

// NewReplica returns a Replica with an empty state. The caller may add observers with State.Observe. It then starts a
// Raft host on the state machines that State.Machines returns, and calls Attach and Start.
func NewReplica(e *proc.Env, cfg session.Config, hooks Hooks) *Replica {
	r := new(Replica)
	r.engines.set(nopHost{}, cfg.Groups)
	cfg.Replicated = true
	r.State = New(e, cfg, &r.engines, hooks)
	return r
}

// Attach connects the Raft host that drives the state machines. The host may have applied entries already.
func (r *Replica) Attach(host raft.Host, id raft.Identity) {
	r.engines.set(host, len(r.Groups))
	r.SetIncarnation(id)
}

// Start records this incarnation (run of the process) in the log of each group, and starts expiring leases in the
// groups that this replica leads.
func (r *Replica) Start(s Startup) {
	r.schedule = r.Schedule()
	r.startWith(func(g *Group) { groupBooter{g, r}.recordIncarnation(s) })
}

// Host returns the host of the Raft engines. The result changes at Attach, so callers must not keep it.
func (r *Replica) Host() raft.Host { return r.engines.current.Load().host }

// Schedule returns the schedule of the host's timers, or nil if it has none.
func (r *Replica) Schedule() *raft.Schedule {
	if host, ok := r.Host().(raft.ScheduledHost); ok {
		return host.Schedule()
	}
	return nil
}

// Engine returns the engine of a group. As with Host, callers must not keep it.
func (r *Replica) Engine(group int) raft.Engine { return r.engines.current.Load().groups[group] }

// GroupStatus returns this replica's view of each group.
func (r *Replica) GroupStatus() []locktype.GroupStatus {
	all := make([]locktype.GroupStatus, len(r.Groups))
	for i, g := range r.Groups {
		s := &all[i]
		s.Leader, s.Term = r.Engine(i).Leader()
		s.Snapshot = r.Engine(i).SnapshotIndex()
		g.Machine.View(func(state lockfsm.View) {
			s.Applied, s.SnapshotAt = g.Machine.ProgressLocked() // the applied index, and the time of the last snapshot
			// Waiting is the current number of waiters. Grants and Queued are totals since startup.
			s.Locks, s.Token, s.Waiting, s.Grants, s.Queued = state.Locks(), state.Token(), state.Waiting(), g.grants, g.queued
		})
	}
	return all
}

// engines implements Logs on top of the currently attached host.
type engines struct{ current atomic.Pointer[attachedHost] }

type attachedHost struct {
	host   raft.Host
	groups []raft.Engine
}

func (e *engines) set(host raft.Host, groups int) {
	a := &attachedHost{host: host}
	for i := range groups {
		a.groups = append(a.groups, host.Group(i))
	}
	e.current.Store(a)
}

func (e *engines) Log(group int) raft.Log { return e.current.Load().groups[group] }

func (e *engines) RoundTrip(group int) time.Duration { return e.current.Load().host.RoundTrip(group) }

func (e *engines) Close() error { return e.current.Load().host.Close() }
