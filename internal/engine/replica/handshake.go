package replica

import (
	"context"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// minHandshakeTimeout returns the shortest timeout for a handshake. It gives both ends time to write their records of
// each other to disk, however short the election timeout is. It is only half of peer.BaseTimeout, because the promotion
// of a non-voter must fit in BaseTimeout and includes a round of handshakes. The promotion needs time left even if a
// dead host makes that round time out.
func minHandshakeTimeout(electionTimeout time.Duration) time.Duration {
	return peer.BaseTimeout(electionTimeout) / 2
}

// baseHandshakeTimeout returns the initial timeout for a new connection, which takes up to three round trips.
func (r *Replica) baseHandshakeTimeout() time.Duration {
	return max(r.electionTimeout, minHandshakeTimeout(r.electionTimeout))
}

// handshake connects to the given replicas, except this one, and returns when all have responded or the timeout
// expires. The timeout adapts: attempt.End lengthens it for later rounds only if it ran out before a quorum had
// accepted. A dead host exhausts any timeout, and must not slow every later round.
func (r *Replica) handshake(ctx context.Context, replicas []uint64) (accepted []uint64, rejections []*peer.Rejection) {
	addresses := make(map[uint64]string)
	for _, id := range replicas {
		addresses[id] = r.registry.Address(id)
	}
	needed := len(addresses)/2 + 1
	if slices.Contains(replicas, r.id) {
		delete(addresses, r.id)
		needed--
	}
	attempt, start := r.timeouts.handshake.Begin(r.baseHandshakeTimeout()), time.Now()
	attempt.TimeLimit += r.schedulingSlack(raft.GoroutineWakeupsPerHandshake) // one CPU scheduling delay per goroutine wakeup of a handshake
	ctx, cancel := context.WithTimeout(ctx, attempt.TimeLimit)
	defer cancel()
	accepted, rejections = r.peers.ProbeFunc(ctx, addresses, func(acceptedSoFar int) {
		if acceptedSoFar == needed {
			attempt.End(time.Since(start), true /* succeeded */)
		}
	})
	for id, addr := range addresses {
		if !slices.Contains(accepted, id) {
			r.registry.Failed(id, addr)
		}
	}
	if len(accepted) < needed {
		attempt.End(time.Since(start), false /* succeeded */)
	}
	return accepted, rejections
}
