package server

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// clusterRef returns the name and ID of this replica's cluster.
func (r *Replica) clusterRef() protocol.ClusterRef {
	return protocol.ClusterRef{Name: r.Cluster, ID: protocol.FormatID(r.local.ClusterIdentity().ID)}
}

// lacksID reports whether the first Raft group has stored no ID yet.
func (r *Replica) lacksID() bool { return r.clusterRef().ID == "" }

// ensureClusterID proposes an ID if the cluster lacks one, and retries for up to an election timeout. It must not be
// called before the node is ready, because a restore from backup may be in progress until then. A restore proposes the
// ID itself, together with the parent ID, which identifies the cluster that the backup came from.
func (r *Replica) ensureClusterID(ctx context.Context) error {
	for g, start := r.groups[0], r.Uptime(); r.lacksID(); {
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case r.Uptime()-start > r.ElectionTimeout:
			return r.local.NoQuorum()
		}
		// The command carries a new random ID.
		g.ProposeCommands(local.NewClusterIDCommand([16]byte{} /* no parent */))
		if r.lacksID() { // the proposal was dropped
			r.Sleep(backoff.DefaultMin, ctx.Done())
		}
	}
	return nil
}

// AssignClusterID proposes an ID whenever this replica leads, until the cluster has one or the node stops. So the cluster
// gets its ID even if no client ever connects.
func (r *Replica) AssignClusterID() {
	if err := r.local.Manager.Ready(r.Ctx); err != nil { // blocks until the node is ready or stops
		return
	}
	for r.lacksID() {
		if leader, _ := r.groups[0].RaftLog().Leader(); leader == r.ReplicaID() && r.ensureClusterID(r.Ctx) == nil {
			return
		}
		if !r.Sleep(r.ElectionTimeout / 4) { // the node has stopped
			return
		}
	}
}
