package replica

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftpb"
)

// probeNonVoters makes dragonboat retry replication to non-voters once per election timeout. Dragonboat retries only
// after a heartbeat response, and sends non-voters no heartbeats while a read is pending. Under a steady read load, one
// lost message would therefore keep a new replica from ever catching up.
//
// The retry is triggered by a synthetic heartbeat response. It carries no ReadIndex context and no log index, so it
// confirms no read and no entry. A non-voter does not count toward a quorum, and dragonboat ignores responses from
// non-members.
func (r *Replica) probeNonVoters() {
	timer := time.NewTimer(r.electionTimeout)
	defer timer.Stop()
	for round := 0; r.awaitTimer(context.Background(), timer.C); round++ {
		timer.Reset(r.schedule.Until(r.electionTimeout))
		r.transport.filters.Inject(r.nonVoterResponses(round)...)
	}
}

// nonVoterResponses returns a synthetic heartbeat response from each known non-voter, for each shard that
// this replica leads.
//
// For a replica that has not been heard from recently, it returns at most one response per round, rotating through the
// shards. Such a replica may be dead, and each response can start a snapshot transfer that blocks on dialing.
// Dragonboat runs only 64 transfers at a time, so these would starve live followers.
func (r *Replica) nonVoterResponses(round int) (responses []raftpb.Message) {
	shards := r.shardInfos()
	slices.SortFunc(shards, func(a, b dragonboat.ShardInfo) int { return cmp.Compare(a.ShardID, b.ShardID) })
	for id := range r.addresses() {
		var perShard []raftpb.Message
		for _, shard := range shards {
			if _, votes := shard.Replicas[id]; shard.LeaderID == r.id && len(shard.Replicas) > 0 && !votes && id != r.id {
				perShard = append(perShard, raftpb.Message{Type: raftpb.HeartbeatResp, ShardID: shard.ShardID, From: id, To: r.id, Term: shard.Term})
			}
		}
		switch {
		case r.recentlySeen(id, time.Now()):
			responses = append(responses, perShard...)
		case len(perShard) > 0 && !r.transport.snapshots.hasTransferTo(id):
			responses = append(responses, perShard[round%len(perShard)])
		}
	}
	return responses
}
