package quorumlock

import (
	"context"
	"crypto/rand"
	"encoding/hex"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// identityLevel is the lowest feature level at which a cluster has an id.
const identityLevel = 10

// A clusterRef names a cluster. The name alone does not tell it from one that was created again.
type clusterRef struct {
	Name string
	ID   string `json:",omitempty"` // in hex; empty if the cluster has none, or it is not known
}

func (c clusterRef) String() string {
	if c.ID == "" {
		return c.Name
	}
	return c.Name + " with id " + c.ID
}

// idText returns an id as frames carry it.
func idText(id [16]byte) string {
	if id == ([16]byte{}) {
		return ""
	}
	return hex.EncodeToString(id[:])
}

// identity returns the cluster's identity as this replica has applied it. The log of the first group holds it.
func (n *Node) identity() (id wire.Identity) {
	n.groups[0].fsm.view(func(state lockfsm.View) { id = state.Identity() })
	return id
}

// clusterRef returns the cluster of this replica.
func (n *Node) clusterRef() clusterRef {
	return clusterRef{n.opts.Cluster, idText(n.identity().ID)}
}

// identifyCommand draws an id for a cluster that descends from parent, which is zero for none.
func identifyCommand(parent [16]byte) wire.Command {
	id := &wire.Identity{Parent: parent}
	_, _ = rand.Read(id.ID[:]) // it never fails
	return wire.Command{Op: wire.Identify, More: &wire.More{Identity: id}}
}

// lacksID reports whether the cluster could have an id and has none.
func (n *Node) lacksID() bool {
	return n.opts.slot == nil && n.groups[0].level() >= identityLevel && n.clusterRef().ID == ""
}

// identify gives the cluster an id if it lacks one, and tries for an election timeout. The node must be ready: a restore
// proposes the id itself, with its parent.
func (n *Node) identify(ctx context.Context) error {
	for g, begun := n.groups[0], n.age(); n.lacksID(); {
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case n.age()-begun > n.opts.ElectionTimeout:
			return n.noQuorum()
		}
		g.propose(g.termNow(), n.encode(wire.Entry{Commands: []wire.Command{identifyCommand([16]byte{})}}))
		if n.lacksID() { // it was dropped
			n.later(minBackoff, ctx.Done())
		}
	}
	return nil
}

// identityLoop waits until the cluster has an id, and tells it to the clients that were linked before. The leader proposes it.
func (n *Node) identityLoop() {
	if n.opts.level < identityLevel || n.Ready(n.ctx) != nil {
		return
	}
	for n.clusterRef().ID == "" {
		if leader, _ := n.groups[0].engine.Leader(); leader == n.opts.ReplicaID && n.lacksID() && n.identify(n.ctx) == nil {
			break
		}
		if !n.later(n.opts.ElectionTimeout / 4) {
			return
		}
	}
	frame := jsonFrame(frameCluster, n.clusterRef())
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range n.served {
		s.putLocked(outgoing{frame: frame})
	}
}
