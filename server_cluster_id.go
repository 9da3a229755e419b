package quorumlock

import "context"

// identityLevel is the lowest feature level at which a cluster has an id.
const identityLevel = 10

// clusterRef returns the cluster of this replica.
func (n *server) clusterRef() clusterRef {
	return clusterRef{Name: n.Cluster, ID: idText(n.local.identity().ID)}
}

// lacksID reports whether the cluster could have an id and has none.
func (n *server) lacksID() bool {
	return n.cfg.slot == nil && n.groups[0].level() >= identityLevel && n.clusterRef().ID == ""
}

// identify gives the cluster an id if it lacks one, and tries for an election timeout. The node must be ready: a restore
// proposes the id itself, with its parent.
func (n *server) identify(ctx context.Context) error {
	for g, begun := n.groups[0], n.age(); n.lacksID(); {
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case n.age()-begun > n.ElectionTimeout:
			return n.local.NoQuorum()
		}
		g.proposeCommands(identifyCommand([16]byte{}))
		if n.lacksID() { // it was dropped
			n.later(minBackoff, ctx.Done())
		}
	}
	return nil
}

// identityLoop waits until the cluster has an id, and tells it to the clients that were linked before. The leader proposes it.
func (n *server) identityLoop() {
	if n.maxLevel < identityLevel || n.local.holder.Ready(n.ctx) != nil {
		return
	}
	for n.clusterRef().ID == "" {
		if leader, _ := n.groups[0].engine.Leader(); leader == n.ReplicaID && n.lacksID() && n.identify(n.ctx) == nil {
			break
		}
		if !n.later(n.ElectionTimeout / 4) {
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
