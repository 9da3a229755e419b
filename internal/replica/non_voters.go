package replica

import (
	"time"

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
	again := time.NewTicker(r.try)
	defer again.Stop()
	for {
		select {
		case <-again.C:
		case <-r.closing:
			return
		}
		batch := raftpb.MessageBatch{DeploymentId: r.carrier.deployment, BinVer: raftio.TransportBinVersion, Requests: r.nonVoterResponses()}
		if batch = r.carrier.feeder.received(batch); len(batch.Requests) > 0 {
			r.deliver(batch)
		}
	}
}

// nonVoterResponses returns a heartbeat response from each known replica that has no vote, for each shard that this one leads.
func (r *Replica) nonVoterResponses() (responses []raftpb.Message) {
	known := r.Places()
	for _, shard := range r.shardInfos() {
		if shard.LeaderID != r.id || len(shard.Replicas) == 0 {
			continue
		}
		for id := range known {
			if _, votes := shard.Replicas[id]; !votes && id != r.id {
				responses = append(responses, raftpb.Message{Type: raftpb.HeartbeatResp, ShardID: shard.ShardID, From: id, To: r.id, Term: shard.Term})
			}
		}
	}
	return responses
}
