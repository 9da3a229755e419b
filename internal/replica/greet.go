package replica

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/peer"
	"github.com/quorumlock/quorumlock/internal/raft"
)

// minGreetTimeout leaves both ends time to sync their records of each other, however short the election timeout is. It is less
// than the BaseTimeout because a dead host makes a round of greetings last this long, and a promotion has to outlast the round.
func minGreetTimeout(election time.Duration) time.Duration { return peer.BaseTimeout(election) / 2 }

// greetBase is the first timeout for a new connection, which takes up to three round trips.
func (r *Replica) greetBase() time.Duration { return max(r.try, minGreetTimeout(r.try)) }

// greet greets replicas, this one left out, and returns when all have answered or its timeout has expired. That grows only if it
// expires before a majority has answered: a dead host lets any timeout expire, and must not slow every later round.
func (r *Replica) greet(ctx context.Context, replicas []uint64) (welcome []uint64, refused []*peer.Refusal) {
	replicas = slices.Compact(slices.Sorted(slices.Values(replicas)))
	needed := len(replicas)/2 + 1
	if slices.Contains(replicas, r.id) {
		needed--
	}
	try, begun := r.timeouts.greet.Begin(r.greetBase()), time.Now()
	try.Limit += r.allowance(raft.GreetWaits)
	ctx, cancel := context.WithTimeout(ctx, try.Limit)
	defer cancel()
	var (
		mu  sync.Mutex
		all sync.WaitGroup
	)
	for _, id := range slices.DeleteFunc(replicas, func(id uint64) bool { return id == r.id }) {
		all.Go(func() {
			addr := r.where.Address(id)
			answered, refusals := r.peers.Probe(ctx, map[uint64]string{id: addr})
			if len(answered) == 0 {
				r.where.Failed(id, addr)
			}
			mu.Lock()
			defer mu.Unlock()
			welcome, refused = append(welcome, answered...), append(refused, refusals...)
			if len(answered) > 0 && len(welcome) == needed {
				try.End(time.Since(begun), true)
			}
		})
	}
	all.Wait()
	if len(welcome) < needed {
		try.End(time.Since(begun), false)
	}
	return welcome, refused
}
