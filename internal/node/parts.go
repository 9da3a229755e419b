package node

import (
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/server"
	"github.com/quorumlock/quorumlock/internal/session"
)

// Parts are the roles of a node, for tests.
type Parts struct {
	Manager *session.Manager
	Tier    *fast.Tier

	// Of a replica alone.
	Local        *local.Replica
	Server       *server.Replica
	Owner        *fast.Owner
	Roster       *members.Roster
	Dir          string
	Certificates *peer.Certificates
}

// Parts returns the roles that the node is composed of.
func (n *Node) Parts() Parts {
	p := Parts{Manager: n.holder, Tier: n.tier}
	if r, ok := n.role.(*Replica); ok {
		p.Local, p.Server, p.Owner, p.Roster, p.Dir, p.Certificates = r.local, r.Server, r.fast, r.Roster, r.dir, r.certificates
	}
	return p
}
