package replica

import (
	"cmp"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// probeNonVoters has the engine retry replication to non-voters once in an election timeout. It retries only after a heartbeat
// response, and sends non-voters no heartbeat while a read is pending. So under a steady load of reads, one lost message would
// keep a new replica from ever catching up.
//
// The response that is made up for that has no hint and no index, so it confirms no read and no entry. A non-voter counts for
// no quorum, and the engine ignores a response from a replica that is no member.
func (r *Replica) probeNonVoters() {
	ticker := time.NewTicker(r.electionTimeout)
	defer ticker.Stop()
	for round := 0; ; round++ {
		select {
		case <-ticker.C:
		case <-r.closing:
			return
		}
		batch := raftpb.MessageBatch{DeploymentId: r.transport.deploymentID, BinVer: raftio.TransportBinVersion, Requests: r.nonVoterResponses(round)}
		if batch = r.transport.flow.filterIncoming(batch); len(batch.Requests) > 0 {
			r.deliver(batch)
		}
	}
}

// nonVoterResponses returns a heartbeat response from each known replica that has no vote, for each shard that this one leads.
//
// A silent replica gets one at most, for each shard in turn. It may be dead, and each response can start a snapshot transfer that
// waits for a dial. The engine runs only 64 transfers, so those would keep live followers from getting theirs.
func (r *Replica) nonVoterResponses(round int) (responses []raftpb.Message) {
	shards := r.shardInfos()
	slices.SortFunc(shards, func(a, b dragonboat.ShardInfo) int { return cmp.Compare(a.ShardID, b.ShardID) })
	for id := range r.Places() {
		var own []raftpb.Message
		for _, shard := range shards {
			if _, votes := shard.Replicas[id]; shard.LeaderID == r.id && len(shard.Replicas) > 0 && !votes && id != r.id {
				own = append(own, raftpb.Message{Type: raftpb.HeartbeatResp, ShardID: shard.ShardID, From: id, To: r.id, Term: shard.Term})
			}
		}
		switch {
		case r.recentlySeen(id, time.Now()):
			responses = append(responses, own...)
		case len(own) > 0 && !r.transport.snapshots.sendsTo(id):
			responses = append(responses, own[round%len(own)])
		}
	}
	return responses
}
