package quorumlock

import (
	"crypto/rand"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// leading returns the groups that this replica leads.
func (n *Node) leading() (groups []*group) {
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
func (n *Node) identity() (id wire.Identity) {
	n.groups[0].fsm.view(func(state lockfsm.View) { id = state.Identity() })
	return id
}

// identifyCommand draws an id for a cluster that descends from parent, which is zero for none.
func identifyCommand(parent [16]byte) wire.Command {
	id := &wire.Identity{Parent: parent}
	_, _ = rand.Read(id.ID[:]) // it never fails
	return wire.Command{Op: wire.Identify, More: &wire.More{Identity: id}}
}
