package node

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/discovery/status"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
)

// An InstanceTable shows the instances to an operator.
type InstanceTable = status.Table

// Instances returns the table of instances, which is empty unless the node is one. If ctx has ended, it asks no other.
func (n *Node) Instances(ctx context.Context) InstanceTable {
	if in, ok := n.role.(*Instance); ok {
		return in.discovery.Table(ctx)
	}
	return InstanceTable{}
}

// ClientNumbers implements discovery.Replica.
func (h *hostedReplica) ClientNumbers() map[string]uint64 {
	numbers := make(map[string]uint64)
	h.local.Groups[0].Machine.View(func(state lockfsm.View) {
		for p := range state.Registry().Processes() {
			numbers[backup.ProcessOfKey(p.Key)] = p.Replica
		}
	})
	return numbers
}
