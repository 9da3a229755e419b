package server

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// LevelForClusterID is the lowest feature level (log format version) at which a cluster has an ID. The first Raft group
// stores the ID.
const LevelForClusterID = 10

// clusterRef returns the name and ID of this replica's cluster.
func (r *Replica) clusterRef() protocol.ClusterRef {
	return protocol.ClusterRef{Name: r.Cluster, ID: protocol.FormatID(r.local.ClusterIdentity().ID)}
}

// lacksID reports whether the cluster supports an ID but has none yet.
func (r *Replica) lacksID() bool {
	return r.groups[0].FeatureLevel() >= LevelForClusterID && r.clusterRef().ID == ""
}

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

// AnnounceClusterID waits until the cluster has an ID, and sends the ID to the clients that connected earlier. The
// leader proposes the ID.
func (r *Replica) AnnounceClusterID() {
	if err := r.local.Manager.Ready(r.Ctx); err != nil { // blocks until the node is ready or stops
		return
	}
	for r.clusterRef().ID == "" {
		if leader, _ := r.groups[0].RaftLog().Leader(); leader == r.ReplicaID() && r.lacksID() && r.ensureClusterID(r.Ctx) == nil {
			break
		}
		if !r.Sleep(r.ElectionTimeout / 4) { // the node has stopped
			return
		}
	}
	frame := protocol.JSONFrame(protocol.FrameCluster, r.clusterRef())
	r.Mu.Lock()
	defer r.Mu.Unlock()
	for _, cc := range r.conns {
		cc.enqueueLocked(outboxItem{frame: frame})
	}
}
