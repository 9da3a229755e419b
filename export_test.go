package quorumlock

import (
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/sessions"
)

// ListOf is all that List yields, or its error.
var ListOf = listOf

// XWindow is how many batches of a process may be under way in a group.
const XWindow = window

// XEngine is the engine of one of a node's groups.
func XEngine(n *Node, group int) raft.Engine { return n.groups[group].engine }

// XHost is what a node's engines run in.
func XHost(n *Node) raft.Host { return n.host }

// XView calls f with the state of a group, which does not change meanwhile.
func XView(n *Node, group int, f func(lockfsm.View)) { n.groups[group].fsm.view(f) }

// XErr is why a node has failed, or nil.
func XErr(n *Node) error { return n.err() }

// XSelf is the replica and epoch of a node's incarnation.
func XSelf(n *Node) sessions.ID { return n.self }

// XOptions are a node's options, with their defaults.
func XOptions(n *Node) Options { return n.opts }

// XLeader is whom a node was last told to lead a group, and in which term.
func XLeader(n *Node, group int) (leader, term uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.groups[group].leader, n.groups[group].term
}

// XClaims is the number of a node's claims of which anything is left.
func XClaims(n *Node) (claims int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, g := range n.groups {
		for _, p := range g.sessions {
			claims += p.claims.len()
		}
	}
	return claims
}
