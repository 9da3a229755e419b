package quorumlock

import (
	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/peer"
)

// parts are the roles of a node, for tests.
type parts struct {
	holder *holder
	tier   *fastTier

	// Of a replica alone.
	local        *localState
	server       *server
	owner        *slotOwner
	roster       *roster
	dir          string
	certificates *peer.Certificates
}

// parts returns the roles that the node is composed of.
func (n *Node) parts() parts {
	p := parts{holder: n.holder, tier: n.tier}
	if r, ok := n.role.(*replicaRole); ok {
		p.local, p.server, p.owner, p.roster, p.dir, p.certificates = r.local, r.server, r.fast, r.roster, r.dir, r.certificates
	}
	return p
}

// insides implements lab.Look.
func (n *Node) insides() lab.Insides {
	in := lab.Insides{Idle: n.holder.idle()}
	for _, g := range n.holder.allGroups() {
		g.fsm.view(func(state lockfsm.View) {
			applied, _ := g.fsm.progressLocked()
			in.Groups = append(in.Groups, lab.State{Applied: applied, Bytes: string(state.Bytes())})
		})
	}
	return in
}

// seams point to the unexported fields of a quorumlock.Options that tests set.
type seams struct {
	trust  *trustClock
	faults **peer.Faults
	level  *byte
	open   *opener
	check  func() error // returns what Open would refuse, without opening anything
}

// seamsOf returns the seams of a *quorumlock.Options. That package sets the function.
var seamsOf func(options any) seams
