package join

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// requestJoin asks a member to admit this process. Each member limits the rate of its own admissions. requestJoin
// prefers the leader, so that one limit normally covers the whole cluster.
func (j *Joiner) requestJoin(ctx context.Context, results []probeResult) (raft.Wait, error) {
	admitters := slices.DeleteFunc(slices.Clone(results), func(probe probeResult) bool { return !probe.canAdmit() })
	if len(admitters) == 0 {
		return j.explainNoAdmitter(results), nil
	}
	state := j.dir.Discovery()
	address := admitters[max(slices.IndexFunc(admitters, func(probe probeResult) bool { return probe.IsLeader }), 0)].address
	probe := j.cfg.probeAddress(ctx, address, peer.Query{JoinRequest: &peer.JoinRequest{Address: j.cfg.Address, DiskID: state.DiskID}})
	why := "it did not respond to the join request"
	switch {
	case probe.err != nil:
		why = probe.err.Error()
	case probe.JoinResponse == nil:
	case probe.JoinResponse.DiskIDUsed:
		return raft.Wait{Reason: "waiting to join: this directory is a copy of one that a member has used; retrying with a new disk ID"}, j.dir.RenewDiskID()
	case probe.JoinResponse.Replica != 0 && probe.JoinResponse.Replica <= math.MaxUint32:
		state.Replica, state.Replaces, state.BootstrapID = probe.JoinResponse.Replica, probe.JoinResponse.Replaces, probe.BootstrapID
		state.InitialMembers, state.CommonDiskIDs = nil, nil // forgets the confirmed bootstraps
		j.cfg.Logger.Info("joining under a new id: the directory was empty", "replica", state.Replica, "replaces", state.Replaces)
		return raft.Wait{}, j.dir.SetDiscovery(state)
	default:
		why = probe.JoinResponse.Reason
	}
	return raft.Wait{Reason: fmt.Sprintf("waiting to be admitted by %s: %s", address, printable.Escape(why))}, nil
}

// explainNoAdmitter explains why no member can accept a join request.
func (j *Joiner) explainNoAdmitter(results []probeResult) raft.Wait {
	// A member with a quorum would admit this process, unless it was started without Options.Peers.
	if slices.ContainsFunc(results, func(probe probeResult) bool { return probe.HasQuorum }) {
		return raft.Wait{Reason: "waiting to be admitted: no member has Options.Peers. Restart a member with that option set"}
	}
	var states []string
	for _, probe := range results {
		state := "empty directory"
		if probe.isReplica() {
			state = fmt.Sprint("replica ", probe.Replica)
		} else if probe.err != nil {
			state = probe.err.Error()
		}
		states = append(states, probe.address+": "+state)
	}
	reason := printable.Escape("this directory is empty, and waits for a majority of the cluster to admit it (" + strings.Join(states, "; ") + ")")
	return raft.Wait{Reason: reason, Lost: lostQuorum(results, len(j.cfg.Peers))}
}
