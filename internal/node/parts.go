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
	Manager *session.Manager
	Tier    *fast.Tier

	// The remaining fields are set only for a replica.
	Local        *local.Replica
	Server       *server.Replica
	Owner        *fast.Owner // owns slots of the fast tier
	Roster       *members.Roster
	Dir          string // the data directory
	Certificates *peer.Certificates
}

// Parts returns the node's components.
func (n *Node) Parts() Parts {
	p := Parts{Manager: n.manager, Tier: n.tier}
	if r, ok := n.role.(*Replica); ok {
		p.Local, p.Server, p.Owner, p.Roster, p.Dir, p.Certificates = r.local, r.Server, r.fast, r.Roster, r.dir, r.certificates
	}
	return p
}
