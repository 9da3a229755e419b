package replica

import (
	"context"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// minGreetTimeout leaves both ends time to sync their records of each other, however short the election timeout is. It is less
// than the BaseTimeout because a dead host makes a round of greetings last this long, and a promotion has to outlast the round.
func minGreetTimeout(election time.Duration) time.Duration { return peer.BaseTimeout(election) / 2 }

// greetBase is the first timeout for a new connection, which takes up to three round trips.
func (r *Replica) greetBase() time.Duration { return max(r.try, minGreetTimeout(r.try)) }

// greet greets replicas, this one left out, and returns when all have answered or its timeout has expired. That grows only if it
// expires before a majority has answered: a dead host lets any timeout expire, and must not slow every later round.
func (r *Replica) greet(ctx context.Context, replicas []uint64) (welcome []uint64, refused []*peer.Refusal) {
	addresses := make(map[uint64]string)
	for _, id := range replicas {
		addresses[id] = r.where.Address(id)
	}
	needed := len(addresses)/2 + 1
	if slices.Contains(replicas, r.id) {
		delete(addresses, r.id)
		needed--
	}
	try, begun := r.timeouts.greet.Begin(r.greetBase()), time.Now()
	try.Limit += r.allowance(raft.GreetWaits)
	ctx, cancel := context.WithTimeout(ctx, try.Limit)
	defer cancel()
	welcome, refused = r.peers.ProbeFunc(ctx, addresses, func(n int) {
		if n == needed {
			try.End(time.Since(begun), true)
		}
	})
	for id, addr := range addresses {
		if !slices.Contains(welcome, id) {
			r.where.Failed(id, addr)
		}
	}
	if len(welcome) < needed {
		try.End(time.Since(begun), false)
	}
	return welcome, refused
}
