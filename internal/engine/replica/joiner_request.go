package replica

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// requestJoin asks a member to admit this process, whose data directory is empty, to the cluster. It prefers the
// leader, so that normally a single member limits the rate of admissions. The outcome is stored in the directory's
// discovery state, which holds its disk ID (random identifier) and, once admitted, its replica ID.
func (j *Joiner) requestJoin(ctx context.Context, results []probeResult) (WaitStatus, error) {
	admitters := slices.DeleteFunc(slices.Clone(results), func(a probeResult) bool { return !a.canAdmit() })
	if len(admitters) == 0 {
		return j.explainNoAdmitter(results), nil
	}
	state := j.dir.discovery
	address := admitters[max(slices.IndexFunc(admitters, func(a probeResult) bool { return a.IsLeader }), 0)].address
	a := probeAddress(ctx, j.peers, address, peer.Query{JoinRequest: &peer.JoinRequest{Address: j.cfg.Address, DiskID: state.DiskID}})
	why := "it did not respond to the join request"
	switch {
	case a.err != nil:
		why = a.err.Error()
	case a.JoinResponse == nil:
	case a.JoinResponse.DiskIDUsed:
		return WaitStatus{Reason: "waiting to join: this directory is a copy of one that a member has used; retrying with a new disk ID"},
			j.dir.writeDiscovery(newDiscoveryState(state.Cluster, state.Address, true /* clusterSeen */))
	case a.JoinResponse.Replica != 0 && a.JoinResponse.Replica <= math.MaxUint32:
		// Take the assigned ID, and forget the members of any bootstrap that this directory had agreed to.
		state.Replica, state.Replaces, state.BootstrapID, state.InitialMembers, state.CommonDiskIDs = a.JoinResponse.Replica, a.JoinResponse.Replaces, a.BootstrapID, nil, nil
		j.cfg.Logger.Info("joining under a new id: the directory was empty", "replica", state.Replica, "replaces", state.Replaces)
		return WaitStatus{}, j.dir.writeDiscovery(state)
	default:
		why = a.JoinResponse.Reason
	}
	return WaitStatus{Reason: fmt.Sprintf("waiting to be admitted by %s: %s", address, peer.Printable(why))}, nil
}

// explainNoAdmitter explains why no member can accept a join request.
func (j *Joiner) explainNoAdmitter(results []probeResult) WaitStatus {
	// A member with a quorum would admit this process, unless it was started without Options.Peers.
	if slices.ContainsFunc(results, func(a probeResult) bool { return a.HasQuorum }) {
		return WaitStatus{Reason: "waiting to be admitted: no member has Options.Peers. Restart a member with that option set"}
	}
	var states []string
	for _, a := range results {
		state := "empty directory"
		if a.isReplica() {
			state = fmt.Sprint("replica ", a.Replica)
		} else if a.err != nil {
			state = a.err.Error()
		}
		states = append(states, a.address+": "+state)
	}
	reason := peer.Printable("this directory is empty, and waits for a majority of the cluster to admit it (" + strings.Join(states, "; ") + ")")
	if advice := recoveryAdvice(results, len(j.cfg.Peers)); advice != "" {
		return WaitStatus{Reason: reason + ". " + advice, NoQuorum: true}
	}
	return WaitStatus{Reason: reason}
}
