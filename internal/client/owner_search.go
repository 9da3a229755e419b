package client

import (
	"log/slog"
	"sync"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// An ownerSearch moves a main link to the owner of the fast tier, once the link's replica has asked for that. Only a handshake
// shows which replica an address leads to, so the client tries them in turn.
type ownerSearch struct {
	begun chan struct{} // wakes monitorLink

	mu           sync.Mutex // a leaf lock
	owner        uint64
	attemptsLeft int
}

// begin starts a search among the given number of addresses.
func (s *ownerSearch) begin(owner uint64, addresses int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.owner, s.attemptsLeft = owner, max(addresses, assumedAddressCount) // an address may be that of a load balancer
	proc.Signal(s.begun)
}

// next returns the replica for another attempt, or 0 if there is none.
func (s *ownerSearch) next() (owner uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.attemptsLeft == 0 {
		return 0
	}
	s.attemptsLeft--
	return s.owner
}

// ownerMove returns the next attempt of a link's search for the owner, or nil. In an overload the search waits, because the
// links to the slots must be replaced within their short leases. An instance stays with its own replica.
func (c *Client) ownerMove(l *mainLink) *move {
	if c.Manager.Load.IsOverloaded() || c.hostedReplica(c.cluster.binding.Load()) != nil {
		return nil
	}
	owner := l.ownerSearch.next()
	if owner == 0 {
		return nil
	}
	return &move{message: "looking for the replica that grants the fast locks", level: slog.LevelDebug, dial: c.dialQuickly, replica: owner}
}
