package simtest

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockservice"
)

// A Caller calls a node's lock service, for tests that do not care about claim numbers. It opens numbered sessions, has one
// claim for each name at a time, and repeats an Acquire that still waits.
type Caller struct {
	lockservice.Hosting
	Node *quorumlock.Node
}

// ServiceCaller returns a Caller with an identity.
func ServiceCaller(node *quorumlock.Node, caller *link.Caller) Caller {
	return Caller{Hosting: door.Core(node).LockService(caller), Node: node}
}

// claimNumbers maps a session's ID to its *numbering. It is global because a test calls one session through several nodes.
var claimNumbers sync.Map

type numbering struct {
	mu     sync.Mutex
	last   uint64
	byName map[string]uint64
}

// claimOf returns the session's latest claim on the name, or a new one if that is none or has the number ended.
func claimOf(id, name string, ended uint64) link.Claim {
	stored, _ := claimNumbers.LoadOrStore(id, &numbering{byName: make(map[string]uint64)})
	n := stored.(*numbering)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.byName[name] == ended {
		n.last++
		n.byName[name] = n.last
	}
	return link.Claim{Name: name, Number: n.byName[name]}
}

// Open opens a numbered session.
func (s Caller) Open(ctx context.Context, owner string, ttl time.Duration) (string, time.Duration, error) {
	return s.OpenNumbered(ctx, owner, ttl)
}

// Acquire returns a lease that counts from its own start.
func (s Caller) Acquire(ctx context.Context, id, name string, wait time.Duration, options []quorumlock.AcquireOption) (link.Grant, error) {
	start, claim := time.Now(), claimOf(id, name, 0)
	for {
		waited := time.Since(start)
		grant, err := s.AcquireClaim(ctx, id, claim, max(wait-waited, 0), options)
		switch {
		case err == nil:
			grant.Lease += waited
			return grant, nil
		case errors.Is(err, link.ErrClaimEnded):
			claim = claimOf(id, name, claim.Number)
		case !grant.Waiting || !errors.Is(err, quorumlock.ErrHeld):
			return grant, err
		}
	}
}

// Release ends the latest claim on the name.
func (s Caller) Release(ctx context.Context, id, name string, token fencing.Token) error {
	return s.ReleaseClaim(ctx, id, claimOf(id, name, 0), token)
}
