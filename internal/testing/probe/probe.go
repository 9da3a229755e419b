// Package probe shows tests, and the harnesses that they run in, what the API hides. Only tests and package locktest import it.
package probe

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// Parts are the roles of a node. The tests of a role pass them to the functions in its probe.go.
func Parts(n *quorumlock.Node) node.Parts { return door.Core(n).Parts() }

// Engine is the engine of one of a node's groups. The node must have a Host.
func Engine(n *quorumlock.Node, group int) raft.Engine { return Parts(n).Local.Engine(group) }

// Host is what a node's engines run in, or nil while the node waits for its ID.
func Host(n *quorumlock.Node) raft.Host { return Parts(n).Local.Host() }

// View calls f with the state of a group, which does not change meanwhile.
func View(n *quorumlock.Node, group int, f func(lockfsm.View)) {
	Parts(n).Manager.Groups()[group].Machine.View(f)
}

// Err is why a node has failed, or nil.
func Err(n *quorumlock.Node) error { return Parts(n).Manager.Err() }

// Self is the replica and epoch of a node's incarnation.
func Self(n *quorumlock.Node) sessions.ID { return Parts(n).Manager.ID() }

// Settings are a node's options, with their defaults.
type Settings struct {
	Groups          int
	ElectionTimeout time.Duration
	Dir, Owner      string
	Level           byte
	LeaseClock      func() time.Duration
}

// Options returns the settings of a node.
func Options(n *quorumlock.Node) Settings {
	p := Parts(n)
	c := p.Manager.Config
	return Settings{len(p.Manager.Groups()), c.ElectionTimeout, p.Dir, c.Owner, c.MaxLevel, c.LeaseClock}
}

// Insides are a node's internal state, for comparing replicas and finding leaks.
type Insides struct {
	Idle   bool // no request of its callers is in flight
	Groups []State
}

// State is the state of a group as a node has applied it.
type State struct {
	Applied uint64 // index of the last entry
	Bytes   string // a snapshot
}

// Look returns the insides of a node.
func Look(n *quorumlock.Node) Insides {
	m := Parts(n).Manager
	in := Insides{Idle: m.Idle()}
	for _, g := range m.Groups() {
		g.Machine.View(func(state lockfsm.View) {
			applied, _ := g.Machine.ProgressLocked()
			in.Groups = append(in.Groups, State{Applied: applied, Bytes: string(state.Bytes())})
		})
	}
	return in
}

// MoveSlots makes a replica try to hand all its slots of the fast tier to another one.
func MoveSlots(ctx context.Context, n *quorumlock.Node, to uint64) {
	Parts(n).SlotOwner.HandOverAll(ctx, to)
}

// Miscounted tells in which quota more or less is counted than there is: the claims of
// all sessions of the node, those that the cluster has still to end too.
func Miscounted(n *quorumlock.Node) string { return session.CheckQuotasForTest(Parts(n).Manager) }
