package server

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// IdentityLevel is the lowest feature level at which a cluster has an id.
const IdentityLevel = 10

// clusterRef returns the cluster of this replica.
func (srv *Replica) clusterRef() protocol.ClusterRef {
	return protocol.ClusterRef{Name: srv.Cluster, ID: protocol.FormatID(srv.local.Identity().ID)}
}

// lacksID reports whether the cluster could have an id and has none.
func (srv *Replica) lacksID() bool {
	return srv.groups[0].Level() >= IdentityLevel && srv.clusterRef().ID == ""
}

// identify gives the cluster an id if it lacks one, and tries for an election timeout. The node must be ready: a restore
// proposes the id itself, with its parent.
func (srv *Replica) identify(ctx context.Context) error {
	for g, begun := srv.groups[0], srv.Age(); srv.lacksID(); {
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case srv.Age()-begun > srv.ElectionTimeout:
			return srv.local.NoQuorum()
		}
		g.ProposeCommands(local.IdentifyCommand([16]byte{}))
		if srv.lacksID() { // it was dropped
			srv.Sleep(backoff.DefaultMin, ctx.Done())
		}
	}
	return nil
}

// IdentityLoop waits until the cluster has an id, and tells it to the clients that were linked before. The leader proposes it.
func (srv *Replica) IdentityLoop() {
	if srv.local.Manager.Ready(srv.Ctx) != nil {
		return
	}
	for srv.clusterRef().ID == "" {
		if leader, _ := srv.groups[0].RaftLog().Leader(); leader == srv.ReplicaID() && srv.lacksID() && srv.identify(srv.Ctx) == nil {
			break
		}
		if !srv.Sleep(srv.ElectionTimeout / 4) {
			return
		}
	}
	frame := protocol.JSONFrame(protocol.FrameCluster, srv.clusterRef())
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	for _, s := range srv.served {
		s.putLocked(outgoing{frame: frame})
	}
}
