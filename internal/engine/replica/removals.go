package replica

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// partialRemovals maps each replica that was removed from only some shards (Raft groups) to the IDs of those shards.
type partialRemovals map[uint64][]uint64

// readRemovals reads the committed membership of every shard. It returns the replicas that were removed from all
// shards, and those that were removed from only some, which are still needed until their last removal.
func (r *Replica) readRemovals() (complete map[uint64]bool, partial partialRemovals, err error) {
	complete, partial = make(map[uint64]bool), make(partialRemovals)
	for _, s := range r.shards {
		m, err := r.tryMembership(s)
		if err != nil {
			return nil, nil, err
		}
		for id := range m.Removed {
			if partial[id] = append(partial[id], s.id); len(partial[id]) == len(r.shards) {
				complete[id] = true
				delete(partial, id)
			}
		}
	}
	return complete, partial, nil
}

// tryMembership makes one attempt to read the membership of a shard. Its timeout adapts to how long earlier attempts
// took, and is extended under CPU starvation.
func (r *Replica) tryMembership(s *shard) (raft.Membership, error) {
	attempt, start := r.timeouts.readRemovals.Begin(r.electionTimeout), time.Now()
	// A read wakes several goroutines in turn, and each may have to wait for a CPU.
	attempt.TimeLimit += r.schedulingSlack(raft.GoroutineWakeupsPerRead)
	ctx, cancel := context.WithTimeout(context.Background(), attempt.TimeLimit)
	defer cancel()
	m, err := s.Membership(ctx)
	attempt.End(time.Since(start), err == nil)
	return m, err
}

// announceRemovals notifies partially removed replicas of the shards that they were removed from. A leader stops
// replicating to a replica once it applies the removal, so the replica may never see that entry commit. Nor would it
// learn of the removal from a rejected handshake, because peers reject it only after it has left all shards.
func (r *Replica) announceRemovals(partial partialRemovals) {
	for id, shards := range partial {
		var payload []byte
		for _, shard := range shards {
			payload = binary.BigEndian.AppendUint64(payload, shard)
		}
		r.workers.Go(func() { // a dead host must not delay the next membership change
			addr := r.registry.Address(id)
			if err := r.sendOnce(id, kindRemoved, payload, 2*r.electionTimeout); err != nil {
				r.registry.Failed(id, addr) // the next attempt tries another address
				r.logger.Debug("removal not announced", "to", id, "err", err)
			}
		})
	}
}

// handleRemovals handles a frame sent by announceRemovals. A malformed frame has no effect.
func (t *raftTransport) handleRemovals(payload []byte) error {
	var shards []uint64
	for ; len(payload) > 0; payload = payload[8:] {
		if len(payload) < 8 || !t.hasShard(binary.BigEndian.Uint64(payload)) {
			return errInvalidMessage
		}
		shards = append(shards, binary.BigEndian.Uint64(payload))
	}
	for _, shard := range shards {
		t.registry.markSelfRemovedFrom(shard)
	}
	return nil
}
