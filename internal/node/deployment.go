package node

import (
	"strings"

	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Deployment is the way in which a node takes part in its cluster. It decides how an operator repairs a failure.
type Deployment int

// The deployments.
const (
	WithMembers  Deployment = iota // a replica whose operator manages the members
	WithPeers                      // a replica with Options.Peers
	WithDiscover                   // an instance
	AsClient                       // a client of package remote
)

// Deployment returns the node's deployment.
func (n *Node) Deployment() Deployment {
	switch role := n.role.(type) {
	case *Instance:
		return WithDiscover
	case *Replica:
		if role.healingEnabled {
			return WithPeers
		}
		return WithMembers
	}
	return AsClient
}

// DiskStalled reports whether h blames the disk of the node's replica. The level alone is that of a lost quorum. A client
// relays the summary of the replica that serves it, so the result is meaningless there.
func DiskStalled(h locktype.Health) bool {
	return strings.HasPrefix(h.Summary, members.DiskStalledText)
}
