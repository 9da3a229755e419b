package protocol

import "github.com/quorumlock/quorumlock/internal/state/wire"

// A ReplicaLoad is what a replica reports when it acknowledges a renewal. Earlier releases report the zero value.
type ReplicaLoad struct {
	IsStarved bool // the replica lacks processor time
	IsCrowded bool // the cluster has at least CrowdSize clients
}

// CrowdSize is the number of clients from which one batch of each client can overload a replica.
const CrowdSize = 128

const (
	starvedBit = 1 << iota
	crowdedBit
)

// SetReplicaLoad records a load in the notice of a renewal, which has no request number. A slot's owner must not call it, since
// it uses the same field for its lease. Clients of earlier releases ignore the field in the strict tier.
func SetReplicaLoad(n *wire.Notice, load ReplicaLoad) {
	n.RequestSeq = 0
	if load.IsStarved {
		n.RequestSeq |= starvedBit
	}
	if load.IsCrowded {
		n.RequestSeq |= crowdedBit
	}
}

// ReplicaLoadOf returns the load in the notice of a renewal in the strict tier.
func ReplicaLoadOf(n *wire.Notice) ReplicaLoad {
	return ReplicaLoad{IsStarved: n.RequestSeq&starvedBit != 0, IsCrowded: n.RequestSeq&crowdedBit != 0}
}
