// Package probe shows tests, and the harnesses that they run in, what the API hides. Only tests import it.
package probe

import (
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// Parts are the roles of a node. The tests of a role hand them to what its export_test.go has.
func Parts(n *quorumlock.Node) node.Parts { return (*node.Node)(n).Parts() }

// Engine is the engine of one of a node's groups.
func Engine(n *quorumlock.Node, group int) raft.Engine { return Parts(n).Local.Groups[group].Engine }

// Host is what a node's engines run in.
func Host(n *quorumlock.Node) raft.Host { return Parts(n).Local.Host }

// View calls f with the state of a group, which does not change meanwhile.
func View(n *quorumlock.Node, group int, f func(lockfsm.View)) {
	Parts(n).Holder.Groups()[group].Machine.View(f)
}

// Err is why a node has failed, or nil.
func Err(n *quorumlock.Node) error { return Parts(n).Holder.Err() }

// Self is the replica and epoch of a node's incarnation.
func Self(n *quorumlock.Node) sessions.ID { return Parts(n).Holder.ID() }

// Settings are a node's options, with their defaults.
type Settings struct {
	Groups          int
	ElectionTimeout time.Duration
	Dir, Owner      string
	Level           byte
	Trust           func() time.Duration
}

// Options returns the settings of a node.
func Options(n *quorumlock.Node) Settings {
	p := Parts(n)
	c := p.Holder.Config
	return Settings{len(p.Holder.Groups()), c.ElectionTimeout, p.Dir, c.Owner, c.MaxLevel, c.Trust}
}

// Trust is the clock by which a node with these options judges its leases.
func Trust(o quorumlock.Options) func() time.Duration { return *node.SeamsOf(&o).Trust }

// SetTrust sets that clock.
func SetTrust(o *quorumlock.Options, trust func() time.Duration) { *node.SeamsOf(o).Trust = trust }

// SetFaults sets what the network does to a replica's messages.
func SetFaults(o *quorumlock.Options, faults *peer.Faults) { *node.SeamsOf(o).Faults = faults }

// SkipGrace has a cluster that is founded from Peers grant locks at once, for a test in which no former one has holders.
func SkipGrace(o *quorumlock.Options) { *node.SeamsOf(o).Grace = time.Nanosecond }

// SetOpener has Open start a replica's engines with open instead of Raft.
func SetOpener(o *quorumlock.Options, open node.Opener) { *node.SeamsOf(o).Open = open }

// OpenAs opens a node with Peers and an opener, as if its directory had this id.
func OpenAs(o quorumlock.Options, id uint64) (*quorumlock.Node, error) {
	n, err := node.SeamsOf(&o).OpenAs(id)
	return (*quorumlock.Node)(n), err
}

// Level is the highest feature level that options ask for, or 0 for that of this version.
func Level(o quorumlock.Options) byte { return *node.SeamsOf(&o).Level }

// Miscounted tells in which quota more or less is counted than there is: the claims of
// all sessions of the node, those that the cluster has still to end too.
func Miscounted(n *quorumlock.Node) string { return session.ProbeMiscounted(Parts(n).Holder) }
