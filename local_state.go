package quorumlock

import (
	"crypto/rand"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A localState is this process's copy of the replicated state: on a replica that of the strict tier, and on the owner
// of a slot that of the slot. It is the backend of the process's holder.
type localState struct {
	*env
	holder *holder
	groups []*localGroup
	host   raft.Host // nil until attach

	hooks    localHooks
	observer observer
	led      chan struct{} // has a token when this replica came to lead
	indexes  listIndexes   // of names, while somebody lists
}

// localHooks are what the composition adds to a localState. All but noQuorum may be nil.
type localHooks struct {
	// noQuorum returns ErrNoQuorum with who is missing.
	noQuorum func() error
	// onLevel is told the feature level of a group when it may have changed. The state machine's lock and n.mu are held.
	onLevel func(level byte)
	// onLead is called for each group that this replica leads, at each look for expired leases. It may block.
	onLead func(group int)
	// guard is shown the state after each entry, before anybody learns of its effects. An error stops the node.
	guard func(state lockfsm.View) error
	// amend may change what the leader of a group has found to be over.
	amend func(g *localGroup, due overdue) overdue
}

// An observer follows a localState for other processes. Its methods are called with n.mu held, all but leaderChanged with
// the state machine's lock too, and must not block.
type observer interface {
	// effectApplied is called for each effect of an entry, in log order.
	effectApplied(group int, e *lockfsm.Effect)
	// entryApplied is called after the last of them.
	entryApplied(group int)
	// stateReplaced is called after a snapshot was installed.
	stateReplaced(group int)
	// leaderChanged is called when a group has another leader or term.
	leaderChanged(group int)
}

// newLocal returns an empty state and its holder. The caller then calls observe, starts an engine on machines, and calls
// attach and start.
func newLocal(e *env, cfg holderConfig, hooks localHooks) *localState {
	n := &localState{env: e, hooks: hooks, led: make(chan struct{}, 1)}
	n.holder = newHolder(e, cfg, n)
	for _, g := range n.holder.allGroups() {
		n.groups = append(n.groups, newLocalGroup(n, g))
	}
	return n
}

// observe sets the observer.
func (n *localState) observe(o observer) { n.observer = o }

// machines returns the state machines of the groups.
func (n *localState) machines() []raft.StateMachine {
	machines := make([]raft.StateMachine, len(n.groups))
	for i, g := range n.groups {
		machines[i] = g.fsm
	}
	return machines
}

// attach takes the engine that drives the machines. It may have applied entries already.
func (n *localState) attach(host raft.Host, id raft.Identity) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.host = host
	for i, g := range n.groups {
		g.engine = host.Group(i)
	}
	n.holder.identifyLocked(sessions.ID{Replica: n.ReplicaID, Epoch: id.Epoch}, id.Backup)
}

// start begins this incarnation in each group, and expires leases in those that it leads. With bootstrap, it gives a
// new cluster its first token.
func (n *localState) start(bootstrap bool) {
	n.holder.start()
	for _, g := range n.groups {
		n.loops.Go(func() { g.begin(bootstrap) })
	}
	n.loops.Go(n.leaderLoop)
}

// groupOf returns the group of a name.
func (n *localState) groupOf(name string) *localGroup { return n.groups[n.holder.groupOf(name).index] }

// groupStatus returns what this replica knows of each group.
func (n *localState) groupStatus() []GroupStatus {
	all := make([]GroupStatus, len(n.groups))
	for i, g := range n.groups {
		of := &all[i]
		of.Leader, of.Term = g.engine.Leader()
		of.Snapshot = g.engine.Snapshotted()
		g.fsm.view(func(state lockfsm.View) {
			of.Applied, of.SnapshotAt = g.fsm.progressLocked()
			of.Locks, of.Token, of.Waiting, of.Grants, of.Queued = state.Locks(), state.Token(), state.Waiting(), g.grants, g.queued
		})
	}
	return all
}

// leading returns the groups that this replica leads.
func (n *localState) leading() (groups []*localGroup) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, g := range n.groups {
		if g.leadsLocked() {
			groups = append(groups, g)
		}
	}
	return groups
}

// identity returns the cluster's identity as this replica has applied it. The log of the first group holds it.
func (n *localState) identity() (id wire.Identity) {
	n.groups[0].fsm.view(func(state lockfsm.View) { id = state.Identity() })
	return id
}

// identifyCommand draws an id for a cluster that descends from parent, which is zero for none.
func identifyCommand(parent [16]byte) wire.Command {
	id := &wire.Identity{Parent: parent}
	_, _ = rand.Read(id.ID[:]) // it never fails
	return wire.Command{Op: wire.Identify, More: &wire.More{Identity: id}}
}
