package members

import (
	"maps"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

const (
	// overloadDelay is the scheduling delay that may show an overload. A busy neighbor on the same machine causes shorter delays.
	overloadDelay = slowFactor * proc.StarvationThreshold
	// manyClients is the number of clients from which a handover is a burst of its own, since each client must reconnect.
	manyClients = 32
)

// An overloadDetector recognizes that clients overload the whole cluster. A handover cannot help then. The load would follow the
// duties, and all slow replicas would choose the same peer.
type overloadDetector struct {
	memory       time.Duration // how long a report counts, since the load comes in waves
	countClients func() int
	overloadedAt map[uint64]time.Duration // by replica, the uptime at which it was last overloaded, if that is recent
}

// thisReplica is the key of this replica in overloadedAt. No replica has this ID.
const thisReplica = 0

// observe adds this replica's scheduling delay and the peers' current reports, and reports whether the cluster is overloaded.
func (o *overloadDetector) observe(own time.Duration, peers map[uint64]raft.DelayReport, now time.Duration) bool {
	if own >= proc.StarvationThreshold { // this lower delay is enough for a handover
		o.overloadedAt[thisReplica] = now
	}
	for id, r := range peers {
		if r.Scheduling >= overloadDelay {
			o.overloadedAt[id] = now
		}
	}
	maps.DeleteFunc(o.overloadedAt, func(_ uint64, at time.Duration) bool { return now-at > o.memory })
	overloaded, replicas := len(o.overloadedAt), len(peers)+1
	return 2*overloaded > replicas && o.countClients() >= manyClients
}
