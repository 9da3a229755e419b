package replica

import (
	"context"
	"maps"
	"slices"
	"time"
)

// neverAddedPoll is the number of election timeouts between two looks for records of replicas that are no members.
const neverAddedPoll = 10

// reportNeverAdded runs until the replica is closed. While this replica has a record of a replica that is no member, it
// shakes hands with the leader now and then. An interrupted invitation may have reached only this replica. The handshake
// gossips the record to the leader, which removes that ID.
func (r *Replica) reportNeverAdded() {
	for r.awaitTimer(context.Background(), time.After(r.schedule.Until(neverAddedPoll*r.electionTimeout))) {
		leader, _ := r.shards[0].Leader()
		if leader != 0 && leader != r.id && r.hasRecordOfNonMember() {
			r.handshake(context.Background(), []uint64{leader})
		}
	}
}

func (r *Replica) hasRecordOfNonMember() bool {
	members, _ := r.registry.membersWithAddress()
	recorded := slices.Collect(maps.Keys(r.registry.store.Addresses()))
	return slices.ContainsFunc(recorded, func(id uint64) bool { return !slices.Contains(members, id) })
}
