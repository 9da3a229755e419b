package node

import (
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/server"
	"github.com/quorumlock/quorumlock/internal/session"
)

// Parts exposes the components of a node to tests.
type Parts struct {
	Manager  *session.Manager // this process's sessions and its Raft-replicated locks
	FastTier *fast.Tier       // access to the fast tier, whose locks are served from one replica's memory

	// The remaining fields are set only for a replica, and for an instance that hosts one.
	Local        *local.Replica    // this process's copy of the replicated state
	Server       *server.Replica   // serves remote clients
	SlotOwner    *fast.ReplicaTier // serves this replica's slots (shards) of the fast tier
	Roster       *members.Roster   // manages membership and leadership
	Dir          string            // the data directory
	Certificates *peer.Certificates
}

// Parts returns the node's components.
func (n *Node) Parts() Parts {
	p := Parts{Manager: n.manager, FastTier: n.fastTier}
	if r, err := n.Replica(); err == nil {
		p.Local, p.Server, p.SlotOwner, p.Roster, p.Dir, p.Certificates = r.local, r.Server, r.fast, r.Roster, r.dir, r.auth.Certificates
	}
	return p
}
