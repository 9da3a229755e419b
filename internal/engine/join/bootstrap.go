package join

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// tryBootstrap handles a round of probes in which no peer knew of a cluster. If the set of disk IDs changes after a
// confirmation, the Joiner confirms the new set only once all peers propose it too.
func (j *Joiner) tryBootstrap(results []probeResult) (raft.Wait, error) {
	if j.cfg.Join {
		return raft.Wait{Reason: fmt.Sprintf("%s is empty, no cluster answers at the listed addresses, and Join forbids a bootstrap: "+
			"check Dir and its volume. Unset Join only to begin a new cluster, or to restore a backup", j.dir.Path())}, nil
	}
	if obstacles := j.bootstrapObstacles(results); len(obstacles) > 0 {
		j.allEmptySince = time.Time{}
		return raft.Wait{Reason: fmt.Sprintf("waiting to bootstrap the cluster, which needs all %d addresses: %s",
			len(j.cfg.Peers), strings.Join(obstacles, "; "))}, nil
	}
	switch alone := len(results) == 0; { // with no peer to probe, only an incoming dial can reveal an existing cluster
	case alone && j.dialedByCluster.Load():
		return raft.Wait{Reason: "a running cluster has a member at this address, but Peers lists only this address: give all replicas the same Peers"}, nil
	case alone && time.Since(j.listeningSince) < max(j.cfg.ElectionTimeout, time.Second):
		return raft.Wait{Reason: "waiting a moment to bootstrap a cluster of one, in case this address belongs to an existing cluster"}, nil
	case j.cfg.RestoreErr != nil:
		return raft.Wait{}, j.cfg.RestoreErr
	}
	state := j.dir.Discovery()
	members := []datadir.InitialMember{{Address: j.cfg.Address, DiskID: state.DiskID}}
	for _, probe := range results {
		members = append(members, datadir.InitialMember{Address: probe.address, DiskID: probe.DiskID})
	}
	slices.SortFunc(members, func(a, b datadir.InitialMember) int { return hostport.Compare(a.Address, b.Address) })
	bootstrapID := j.bootstrapID(members)
	j.mu.Lock()
	if j.proposedBootstrapID != bootstrapID || j.allEmptySince.IsZero() {
		j.proposedBootstrapID, j.allEmptySince = bootstrapID, time.Now()
	}
	j.mu.Unlock()
	unconfirmed := raft.Wait{Reason: "waiting to bootstrap the cluster: all peers have empty directories, but not all have confirmed the initial members yet"}
	switch {
	case bootstrapID != state.BootstrapID:
		// A peer may be about to bootstrap with the previous set, and would need this directory for a quorum.
		if state.BootstrapID != "" && slices.ContainsFunc(results, func(probe probeResult) bool { return probe.ProposedBootstrap != bootstrapID }) {
			return unconfirmed, nil
		}
		return raft.Wait{}, j.confirm(bootstrapID, members)
	case slices.ContainsFunc(results, func(probe probeResult) bool { return probe.ConfirmedBootstrap != bootstrapID }):
		return unconfirmed, nil
	}
	return raft.Wait{}, j.assignInitialID()
}

// AllEmptyFor returns how long the addresses in Options.Peers have been known to host no replica of an earlier cluster.
// Call it only after Run has returned.
func (j *Joiner) AllEmptyFor() time.Duration {
	switch {
	case len(j.cfg.Peers) == 1:
		return time.Since(j.listeningSince)
	case j.allEmptySince.IsZero():
		return 0
	}
	return time.Since(j.allEmptySince)
}

// bootstrapObstacles describes each address that prevents the bootstrap.
func (j *Joiner) bootstrapObstacles(results []probeResult) (all []string) {
	for _, probe := range results {
		why := ""
		switch {
		case probe.err != nil:
			why = probe.err.Error()
		case !slices.EqualFunc(probe.Peers, j.cfg.Peers, hostport.Same):
			why = fmt.Sprintf("its Peers have %q in place of %q", missingAddresses(probe.Peers, j.cfg.Peers), missingAddresses(j.cfg.Peers, probe.Peers))
		case probe.JoinOnly:
			why = "it has Join set, which forbids a bootstrap"
		case probe.Groups != j.cfg.Groups:
			why = fmt.Sprintf("its Groups are %d, not %d", probe.Groups, j.cfg.Groups)
		case probe.Backup != j.cfg.BackupChecksum && j.cfg.RestoreErr == nil:
			why = "its Options.Restore names a different backup, or only one of the two processes has that option set"
		default:
			continue
		}
		all = append(all, probe.address+": "+printable.Escape(why))
	}
	return all
}

// missingAddresses returns the addresses in list that are not in other.
func missingAddresses(list, other []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(a string) bool {
		return slices.ContainsFunc(other, func(b string) bool { return hostport.Same(a, b) })
	})
}

// bootstrapID returns a digest of everything that the initial members must agree on.
func (j *Joiner) bootstrapID(members []datadir.InitialMember) string {
	h := sha256.New()
	_, _ = fmt.Fprintln(h, j.cfg.Groups, j.cfg.BackupChecksum) // a hash never fails
	for _, member := range members {
		_, _ = fmt.Fprintln(h, hostport.Canonical(member.Address), member.DiskID)
	}
	return fmt.Sprintf("%x", h.Sum(nil)[:16])
}

// confirm durably agrees to bootstrap with members. If this directory has confirmed other member sets before, there is
// one condition: the members common to all sets, including the new one, must form a quorum of the previous set.
// Otherwise the earlier members, whose directories have since been replaced, may have formed a cluster unnoticed. In
// that case confirm agrees to nothing, sets ClusterMayExist, and returns no error.
func (j *Joiner) confirm(bootstrapID string, members []datadir.InitialMember) error {
	state := j.dir.Discovery()
	var common []peer.DiskID
	for _, other := range members {
		if state.BootstrapID == "" || slices.Contains(state.CommonDiskIDs, other.DiskID) {
			common = append(common, other.DiskID)
		}
	}
	if 2*len(common) > len(state.InitialMembers) {
		state.BootstrapID, state.InitialMembers, state.CommonDiskIDs = bootstrapID, members, common
	} else {
		state.ClusterMayExist = true
	}
	return j.dir.SetDiscovery(state)
}

// assignInitialID durably takes the replica ID given by this directory's position among the confirmed members.
func (j *Joiner) assignInitialID() error {
	state := j.dir.Discovery()
	state.Replica = uint64(1 + slices.IndexFunc(state.InitialMembers, func(other datadir.InitialMember) bool { return other.DiskID == state.DiskID }))
	if err := j.dir.SetDiscovery(state); err != nil {
		return err
	}
	j.cfg.Logger.Info("bootstrapping a new cluster: all addresses were empty", "replica", state.Replica)
	return nil
}
