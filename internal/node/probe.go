package node

import (
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockservice"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// Only tests use this file. It is not a test file, because the tests in nodetest are another package.

// ProbeHasHostedRoute reports whether an instance would reach the slots of a cluster through its own replica.
func ProbeHasHostedRoute(n *Node, clusterID string) bool {
	return routeThroughHosted(n.role.(*Instance).discovery, protocol.ClusterRef{ID: clusterID}) != nil
}

// ProbeForwardingService returns the lock service that the instance n offers while it hosts no replica.
func ProbeForwardingService(n *Node, caller *link.Caller) lockservice.Hosting {
	return forwardingService{n, caller}
}
