package local

import (
	"crypto/rand"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A State is this process's copy of the lock state. It is the backend of a session manager.
//
// Each replica has one State for the strict tier, whose locks are replicated through Raft. The locks of the fast tier
// are served from memory, and are divided into slots (shards). A replica has a further State for each slot that it
// owns.
type State struct {
	*proc.Env
	Manager *session.Manager
	Groups  []*Group

	ClaimsFrom int64 // see protocol.Welcome; set before Start

	logs         Logs
	hooks        Hooks
	observers    []Observer
	becameLeader chan struct{}  // signaled when this replica becomes the leader of a group
	schedule     *raft.Schedule // times the leader loop; nil without a Raft host
	indexes      listIndexes    // sorted name indexes, shared by ListAfter calls
}

// Logs are the logs that drive the state machines of a State.
type Logs interface {
	// Log returns the log of a group, or nil if it has not started.
	Log(group int) raft.Log
	// Close stops all logs.
	Close() error
}

// New returns an empty state and its session manager. The caller then calls Observe, SetIncarnation and Start.
func New(e *proc.Env, cfg session.Config, logs Logs, hooks Hooks) *State {
	ls := &State{Env: e, logs: logs, hooks: hooks, becameLeader: make(chan struct{}, 1)}
	ls.Manager = session.New(e, cfg, ls)
	for _, g := range ls.Manager.Groups() {
		ls.Groups = append(ls.Groups, newLocalGroup(ls, g))
	}
	return ls
}

// Observe adds an observer.
func (ls *State) Observe(o Observer) { ls.observers = append(ls.observers, o) }

// Machines returns the state machines of the groups.
func (ls *State) Machines() []raft.StateMachine {
	machines := make([]raft.StateMachine, len(ls.Groups))
	for i, g := range ls.Groups {
		machines[i] = g.Machine
	}
	return machines
}

// SetIncarnation sets the incarnation of this process: its replica ID and the epoch that distinguishes this run from
// earlier ones. It also passes on id.Backup, the checksum of the backup that the cluster was bootstrapped from, if any.
func (ls *State) SetIncarnation(id raft.Identity) {
	ls.Mu.Lock()
	defer ls.Mu.Unlock()
	ls.Manager.SetIncarnationLocked(sessions.ID{Replica: ls.ReplicaID(), Epoch: id.Epoch}, id.Backup)
}

// Start records this incarnation in the log of each group by proposing a Boot command, and starts expiring leases in
// the groups that this process leads.
func (ls *State) Start() { ls.startWith(func(g *Group) { g.Boot([]wire.Command{{Op: wire.Boot}}) }) }

// startWith implements Start. It calls boot for each group, in a new goroutine, to record the incarnation.
func (ls *State) startWith(boot func(*Group)) {
	ls.Manager.Start()
	for _, g := range ls.Groups {
		ls.Goroutines.Go(func() { boot(g) })
	}
	ls.Goroutines.Go(ls.leaderLoop)
}

// GroupOf returns the group that a lock name belongs to.
func (ls *State) GroupOf(name string) *Group { return ls.Groups[ls.Manager.GroupOf(name).Index] }

// Leading returns the groups that this replica leads.
func (ls *State) Leading() (groups []*Group) {
	ls.Mu.Lock()
	defer ls.Mu.Unlock()
	for _, g := range ls.Groups {
		if g.isLeaderLocked() {
			groups = append(groups, g)
		}
	}
	return groups
}

// ClusterIdentity returns the cluster's ID and its parent's, as this replica has applied them. The log of the first
// group holds them.
func (ls *State) ClusterIdentity() (id wire.ClusterIdentity) {
	ls.Groups[0].Machine.View(func(state lockfsm.View) { id = state.Identity() })
	return id
}

// NewClusterIDCommand returns a command that gives the cluster a random ID. parent is the ID of the cluster whose
// backup it was restored from, or zero.
func NewClusterIDCommand(parent [16]byte) wire.Command {
	id := &wire.ClusterIdentity{Parent: parent}
	_, _ = rand.Read(id.ID[:]) // it never fails
	return wire.Command{Op: wire.SetClusterID, Extras: &wire.Extras{Identity: id}}
}
