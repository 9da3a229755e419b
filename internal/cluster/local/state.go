package local

import (
	"crypto/rand"
	"sync/atomic"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// A State is this process's copy of the replicated state: on a replica that of the strict tier, and on the owner
// of a slot that of the slot. It is the backend of the process's holder.
type State struct {
	*proc.Env
	Holder *session.Holder
	Groups []*Group
	Host   raft.Host // nil until Attach

	hooks    Hooks
	observer Observer
	led      chan struct{} // has a token when this replica came to lead
	indexes  listIndexes   // of names, while somebody lists
	graceEnd atomic.Int64  // the age of this process at which a grace period ends; 0 without one
}

// New returns an empty state and its holder. The caller then calls Observe, starts an engine on Machines, and calls
// Attach and Start.
func New(e *proc.Env, cfg session.Config, hooks Hooks) *State {
	ls := &State{Env: e, hooks: hooks, led: make(chan struct{}, 1)}
	ls.Holder = session.New(e, cfg, ls)
	for _, g := range ls.Holder.Groups() {
		ls.Groups = append(ls.Groups, newLocalGroup(ls, g))
	}
	return ls
}

// Observe sets the observer.
func (ls *State) Observe(o Observer) { ls.observer = o }

// Machines returns the state machines of the groups.
func (ls *State) Machines() []raft.StateMachine {
	machines := make([]raft.StateMachine, len(ls.Groups))
	for i, g := range ls.Groups {
		machines[i] = g.Machine
	}
	return machines
}

// Attach takes the engine that drives the machines. It may have applied entries already.
func (ls *State) Attach(host raft.Host, id raft.Identity) {
	ls.Mu.Lock()
	ls.Host = host
	for i, g := range ls.Groups {
		g.Engine = host.Group(i)
	}
	ls.Mu.Unlock()
	ls.Identify(id)
}

// Identify says which incarnation this is, if Attach could not.
func (ls *State) Identify(id raft.Identity) {
	ls.Mu.Lock()
	defer ls.Mu.Unlock()
	ls.Holder.IdentifyLocked(sessions.ID{Replica: ls.ReplicaID(), Epoch: id.Epoch}, id.Backup)
}

// Start begins this incarnation in each group, and expires leases in those that it leads.
func (ls *State) Start(s Startup) {
	ls.Holder.Start()
	for _, g := range ls.Groups {
		ls.Goroutines.Go(func() { g.begin(s) })
	}
	ls.Goroutines.Go(ls.leaderLoop)
}

// GroupOf returns the group of a name.
func (ls *State) GroupOf(name string) *Group { return ls.Groups[ls.Holder.GroupOf(name).Index] }

// GroupStatus returns what this replica knows of each group.
func (ls *State) GroupStatus() []locktype.GroupStatus {
	all := make([]locktype.GroupStatus, len(ls.Groups))
	for i, g := range ls.Groups {
		of := &all[i]
		of.Leader, of.Term = g.Engine.Leader()
		of.Snapshot = g.Engine.Snapshotted()
		g.Machine.View(func(state lockfsm.View) {
			of.Applied, of.SnapshotAt = g.Machine.ProgressLocked()
			of.Locks, of.Token, of.Waiting, of.Grants, of.Queued = state.Locks(), state.Token(), state.Waiting(), g.grants, g.queued
		})
	}
	return all
}

// Leading returns the groups that this replica leads.
func (ls *State) Leading() (groups []*Group) {
	ls.Mu.Lock()
	defer ls.Mu.Unlock()
	for _, g := range ls.Groups {
		if g.leadsLocked() {
			groups = append(groups, g)
		}
	}
	return groups
}

// Identity returns the cluster's identity as this replica has applied it. The log of the first group holds it.
func (ls *State) Identity() (id wire.Identity) {
	ls.Groups[0].Machine.View(func(state lockfsm.View) { id = state.Identity() })
	return id
}

// IdentifyCommand draws an id for a cluster that descends from parent, which is zero for none.
func IdentifyCommand(parent [16]byte) wire.Command {
	id := &wire.Identity{Parent: parent}
	_, _ = rand.Read(id.ID[:]) // it never fails
	return wire.Command{Op: wire.Identify, More: &wire.More{Identity: id}}
}
