package node

import (
	"context"
	"time"
)

// AwaitClockLead waits until ClockLead is known.
func (n *Node) AwaitClockLead(ctx context.Context) error {
	if in, ok := n.role.(*Instance); ok {
		return in.await(ctx, in.discovery.ClocksCompared())
	}
	return nil
}

// ClockLead returns by how much this process's wall clock is known to be ahead of most others. Only instances compare clocks.
func (n *Node) ClockLead() time.Duration {
	if in, ok := n.role.(*Instance); ok {
		return in.discovery.ClockLead()
	}
	return 0
}

// ClusterStart returns when the cluster began to grant locks, and whether the node belongs to a cluster of instances.
func (n *Node) ClusterStart() (from time.Time, applies bool) {
	switch role := n.role.(type) {
	case *Instance:
		return role.ClaimsFrom(), true
	case *Client:
		from = role.ClaimsFrom()
	}
	return from, !from.IsZero()
}

// HasSeenSeveralClusters reports whether this process has seen the founding of a cluster that replaced another.
func (n *Node) HasSeenSeveralClusters() bool {
	in, ok := n.role.(*Instance)
	if !ok {
		return false
	}
	foundings, _ := in.discovery.Foundings()
	return foundings > 1
}
