package node

import "github.com/quorumlock/quorumlock/internal/engine/raft"

// Deployment returns the node's deployment.
func (n *Node) Deployment() raft.Deployment {
	switch role := n.role.(type) {
	case *Instance:
		return raft.WithDiscover
	case *Replica:
		return role.deployment
	}
	return raft.AsClient
}
