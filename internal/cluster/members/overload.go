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
	// busyDivisor gives the share of its time from which the clients of the fast tier may be what delays a replica. Only about a
	// third of their cost is measured.
	busyDivisor = 10
)

// An overloadDetector recognizes that clients overload the whole cluster, or the owner of the fast tier. A handover cannot help
// then. The load would follow the duties, and all slow replicas would choose the same peer.
type overloadDetector struct {
	memory       time.Duration // how long a report counts, since the load comes in waves
	countClients func() int
	overloadedAt map[uint64]time.Duration // by replica, the uptime at which it was last overloaded, if that is recent
	busyUntil    time.Duration            // until this uptime, the clients of the fast tier explain this replica's delay
}

// thisReplica is the key of this replica in overloadedAt. No replica has this ID.
const thisReplica = 0

// observeServing adds the time that this replica has spent on the clients of the fast tier during an interval.
func (o *overloadDetector) observeServing(serving, interval, now time.Duration) {
	if serving >= interval/busyDivisor {
		o.busyUntil = now + o.memory
	}
}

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
	return (2*overloaded > replicas || now < o.busyUntil) && o.countClients() >= manyClients
}
