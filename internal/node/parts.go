package node

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/server"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
)

// Parts are the roles of a node, for tests.
type Parts struct {
	Holder *session.Holder
	Tier   *fast.Tier

	// Of a replica alone.
	Local        *local.State
	Server       *server.Server
	Owner        *fast.Owner
	Roster       *members.Roster
	Dir          string
	Certificates *peer.Certificates
}

// Parts returns the roles that the node is composed of.
func (n *Node) Parts() Parts {
	p := Parts{Holder: n.holder, Tier: n.tier}
	if r, ok := n.role.(*replicaRole); ok {
		p.Local, p.Server, p.Owner, p.Roster, p.Dir, p.Certificates = r.local, r.server, r.fast, r.roster, r.dir, r.certificates
	}
	return p
}

// Insides implements lab.Look.
func (n *Node) Insides() lab.Insides {
	in := lab.Insides{Idle: n.holder.Idle()}
	for _, g := range n.holder.Groups() {
		g.Machine.View(func(state lockfsm.View) {
			applied, _ := g.Machine.ProgressLocked()
			in.Groups = append(in.Groups, lab.State{Applied: applied, Bytes: string(state.Bytes())})
		})
	}
	return in
}

// Seams point to the unexported fields of a quorumlock.Options that tests set.
type Seams struct {
	Trust  *proc.TrustClock
	Faults **peer.Faults
	Level  *byte
	Grace  *time.Duration
	Open   *Opener
	Check  func() error // returns what Open would refuse, without opening anything

	OpenAs func(id uint64) (*Node, error) // opens a node with Peers on the engine of Open, as if its directory had this id
}

// SeamsOf returns the seams of a *quorumlock.Options. That package sets the function.
var SeamsOf func(options any) Seams
