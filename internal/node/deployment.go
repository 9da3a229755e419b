package node

import (
	"strings"

	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/locktype"
)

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

// DiskStalled reports whether h blames the disk of the node's replica. The level alone is that of a lost quorum. A client
// relays the summary of the replica that serves it, so the result is meaningless there.
func DiskStalled(h locktype.Health) bool {
	return strings.HasPrefix(h.Summary, members.DiskStalledText)
}
