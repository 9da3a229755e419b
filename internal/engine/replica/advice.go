package replica

import (
	"slices"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// lostQuorum returns nil if enough voters responded to elect a leader. listed is the number of addresses in Options.Peers.
func lostQuorum(results []probeResult, listed int) *raft.LostQuorum {
	replicas := slices.DeleteFunc(slices.Clone(results), func(probe probeResult) bool { return !probe.isReplica() })
	// The candidates for the backup are the replicas that report their voters or, if none does, all replicas.
	candidates := slices.DeleteFunc(slices.Clone(replicas), func(probe probeResult) bool { return len(probe.Voters) == 0 })
	if len(candidates) == 0 { // older releases, up to and including release 0652077, do not report their voters
		if 2*len(replicas) > listed {
			return nil
		}
		candidates = replicas
	}
	lost := new(raft.LostQuorum)
	for _, probe := range candidates {
		responding := slices.DeleteFunc(slices.Clone(replicas), func(other probeResult) bool { return !slices.Contains(probe.Voters, other.Replica) })
		if probe.HasQuorum || 2*len(responding) > len(probe.Voters) {
			return nil
		}
		lost.Address, lost.Dir = probe.address, probe.Dir
	}
	return lost
}
