package replica

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// bootstrapState tracks whether the peers were configured to bootstrap the same cluster as this replica. It is guarded
// by Replica.mu.
//
// An initial member starts participating (exchanging Raft messages) once a quorum of the initial members is known to
// have the same Options.Members, and these outnumber the replicas with a conflicting configuration. Until then a
// restart treats its data directory as empty, so its options can still be corrected. The fields named Bootstrapped, in
// handshakes and rejections, say whether a peer participates.
//
// While some initial members are missing, the replica also waits until its listener has been open for
// Replica.bootstrapWait. A cluster with a different member list may already be running. Within that time, each of its
// replicas that lists this one attempts a handshake, which reveals the conflict.
type bootstrapState struct {
	listeningSince        time.Time                    // when this replica started to listen; zero before
	participating         bool                         // this replica exchanges Raft messages
	sameConfig            map[uint64]bool              // has a key for each initial member with the same Members; true if it participates
	conflicts             map[uint64]bootstrapConflict // replicas with a different configuration
	unverifiedRejectionAt time.Time                    // when a rejection last came from a peer not proven to be in this cluster
	conflictReported      bool                         // the conflicts have been reported as this replica's failure
	changed               chan struct{}                // signaled when sameConfig or conflicts changes
}

// A bootstrapConflict is a rejection from a peer that has a different bootstrap configuration.
type bootstrapConflict struct {
	*peer.Rejection
	at time.Time
}

const minConflictTTL = 30 * time.Second

// conflictTTL returns how long a rejection counts unless it is repeated. A live peer repeats it within r.bootstrapWait.
func (r *Replica) conflictTTL() time.Duration { return max(minConflictTTL, r.bootstrapWait) }

func newBootstrapState() bootstrapState {
	return bootstrapState{sameConfig: make(map[uint64]bool), conflicts: make(map[uint64]bootstrapConflict), changed: make(chan struct{}, 1)}
}

// onHandshake is called by the transport after each successful handshake with a peer.
func (r *Replica) onHandshake(other peer.Identity) {
	r.registry.clearDiscoveredAddress(other.Replica) // the handshake has supplied the peer's current address
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.bootstrap.conflicts, other.Replica)
	if other.MembersHash != 0 && other.MembersHash == r.self.MembersHash {
		r.bootstrap.sameConfig[other.Replica] = other.Bootstrapped
	}
	proc.Signal(r.bootstrap.changed)
}

// recordConflictLocked records that a peer has a different configuration. The caller must hold r.mu.
func (r *Replica) recordConflictLocked(rejection *peer.Rejection) {
	delete(r.bootstrap.sameConfig, rejection.By)
	r.bootstrap.conflicts[rejection.By] = bootstrapConflict{rejection, time.Now()}
	proc.Signal(r.bootstrap.changed)
}

// otherInitialMembers returns the initial members other than this replica, except those that were removed.
func (r *Replica) otherInitialMembers() (others []uint64) {
	for _, id := range sortedIDs(r.dir.identity.InitialMembers) {
		if id != r.id && !r.registry.store.Removed(id) {
			others = append(others, id)
		}
	}
	return others
}

// recentConflictsLocked returns the unexpired rejections from peers with a different configuration. The caller must
// hold r.mu.
func (r *Replica) recentConflictsLocked() (rejections []*peer.Rejection) {
	for _, id := range slices.Sorted(maps.Keys(r.bootstrap.conflicts)) {
		if conflict := r.bootstrap.conflicts[id]; time.Since(conflict.at) < r.conflictTTL() {
			rejections = append(rejections, conflict.Rejection)
		}
	}
	return rejections
}

// checkBootstrapConflicts returns an error if this replica must stop because of its configuration: more than half of
// the other initial members conflict with it, or a conflicting member already participates while this replica does not.
// A minority of conflicting peers that do not participate is not an error, since either side may be the misconfigured
// one.
//
// While this replica is an initial member that does not participate yet, any peer whose Members include it also counts
// as an initial member. Afterward such peers are ignored, because any number of them could be started by mistake.
func (r *Replica) checkBootstrapConflicts() error {
	others := r.otherInitialMembers()
	r.mu.Lock()
	defer r.mu.Unlock()
	isInitialMember := r.self.MembersHash != 0
	var rejections []*peer.Rejection
	for _, rejection := range r.recentConflictsLocked() {
		counts := slices.Contains(others, rejection.By)
		if !counts && !r.bootstrap.participating && isInitialMember && slices.Contains(rejection.Members, r.id) {
			others, counts = append(others, rejection.By), true
		}
		if counts {
			rejections = append(rejections, rejection)
		}
	}
	firstParticipating := slices.IndexFunc(rejections, func(rejection *peer.Rejection) bool { return rejection.Bootstrapped })
	switch {
	case firstParticipating >= 0 && !r.bootstrap.participating:
		return r.bootstrapError(rejections[firstParticipating], rejections)
	case 2*len(rejections) > len(others):
		return r.bootstrapError(slices.MaxFunc(rejections, func(a, b *peer.Rejection) int {
			return len(rejectersWithSameReason(a, rejections)) - len(rejectersWithSameReason(b, rejections))
		}), rejections)
	}
	return nil
}

// rejectersWithSameReason returns the senders of the rejections that have the same code and member list as target.
func rejectersWithSameReason(target *peer.Rejection, all []*peer.Rejection) (by []uint64) {
	for _, rejection := range all {
		if rejection.Code == target.Code && slices.Equal(rejection.Members, target.Members) {
			by = append(by, rejection.By)
		}
	}
	return by
}

// recentlyRejectedByUnverifiedPeer reports whether a peer that had not proved that it belongs to this cluster recently
// rejected this replica. Such a rejection is not fatal, but the sender may belong to the cluster after all.
func (r *Replica) recentlyRejectedByUnverifiedPeer() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Since(r.bootstrap.unverifiedRejectionAt) < r.conflictTTL()
}

// mayParticipate reports whether this initial member may start participating. See bootstrapState for the rule.
func (r *Replica) mayParticipate() bool {
	others, unverifiedRejection := r.otherInitialMembers(), r.recentlyRejectedByUnverifiedPeer()
	r.mu.Lock()
	defer r.mu.Unlock()
	agree := 1
	for _, id := range others {
		participates, agrees := r.bootstrap.sameConfig[id]
		if participates && !r.bootstrap.conflictReported {
			return true
		}
		if agrees {
			agree++
		}
	}
	conflicts := r.recentConflictsLocked()
	conflictParticipates := slices.ContainsFunc(conflicts, func(rejection *peer.Rejection) bool { return rejection.Bootstrapped })
	allAgree := agree == 1+len(others)
	waitOver := !r.bootstrap.listeningSince.IsZero() && time.Since(r.bootstrap.listeningSince) >= r.bootstrapWait && !unverifiedRejection
	return !conflictParticipates && !r.bootstrap.conflictReported && 2*agree > 1+len(others) && agree > len(conflicts) && (allAgree || waitOver)
}

const maxBootstrapBackoff = 5 * time.Second

// awaitParticipation makes this initial member participate as soon as mayParticipate allows it. It probes the other
// members periodically, to learn when one of them participates. That member may have formed a quorum with members that
// this replica cannot reach.
func (r *Replica) awaitParticipation() {
	r.mu.Lock()
	r.bootstrap.listeningSince = time.Now()
	r.mu.Unlock()
	waitOver := time.After(r.bootstrapWait)
	r.logger.Info("waiting to bootstrap the cluster: all initial members are needed until at_most has passed, and then a majority is enough",
		"at_most", r.bootstrapWait, "members", sortedIDs(r.dir.identity.InitialMembers))
	var err error
	delay := probeTimeout(r.electionTimeout)
	retry := backoff.Exponential{Min: 2 * delay, Max: maxBootstrapBackoff}
	for err == nil {
		if r.mayParticipate() { // the last responses may be seconds old
			if err = r.reprobeInitialMembers(); err == nil && r.mayParticipate() {
				err = r.startParticipating()
				break
			}
			continue
		}
		select {
		case <-waitOver:
		case <-r.bootstrap.changed:
		case <-time.After(delay):
			delay = retry.Next()
			err = r.reprobeInitialMembers()
		case <-r.closing:
			return
		}
	}
	if err != nil {
		r.logger.Error("this replica has failed", "err", err)
		r.mu.Lock()
		notify := r.events.OnFailure
		r.mu.Unlock()
		if notify != nil {
			notify(err)
		}
	}
}

// startParticipating durably marks the directory as bootstrapped, and then lets Raft messages pass.
func (r *Replica) startParticipating() error {
	if err := r.dir.markBootstrapped(); err != nil {
		return err
	}
	if err := r.dir.markReplicaIDUsed(); err != nil {
		return err
	}
	r.mu.Lock()
	r.bootstrap.participating = true
	r.mu.Unlock()
	r.peers.Open() // the transport has allowed only handshakes so far
	return nil
}

// bootstrapError returns the error for a replica whose bootstrap configuration conflicts with that of its peers.
func (r *Replica) bootstrapError(rejection *peer.Rejection, all []*peer.Rejection) error {
	remedy := "correct the wrong options and restart those replicas; empty the directory of a replica that was started by mistake"
	if rejection.Code == peer.CodeGroupCountMismatch {
		return fmt.Errorf("%w: %w. All replicas need the same Options.Groups: %s", ErrGroups, rejection, remedy)
	}
	own := sortedIDs(r.dir.identity.InitialMembers)
	return fmt.Errorf("%w: %w. This one, replica %d, has Members %v; %s. All initial members need the same Members (and the same Options.Restore, or none) from their first start on: %s%s",
		ErrMembers, rejection, r.id, own, compareMembers(rejectersWithSameReason(rejection, all), own, rejection.Members), remedy, addReplicaHint(own, rejection))
}

// compareMembers describes the difference between two member lists: own is this replica's, and other is the one that
// the rejecting replicas (by) reported.
func compareMembers(by, own, other []uint64) string {
	switch {
	case len(other) == 0:
		return fmt.Sprintf("%v run an older version, which does not report its Members", by)
	case slices.Equal(own, other):
		return fmt.Sprintf("%v have the same Members, but not the same Restore", by)
	}
	text := fmt.Sprintf("%v have %v", by, other)
	if lacks := without(other, own); len(lacks) > 0 {
		text += fmt.Sprintf("; %v are only in their list", lacks)
	}
	if extra := without(own, other); len(extra) > 0 {
		text += fmt.Sprintf("; %v are only in this replica's list", extra)
	}
	return text
}

func without(ids, exclude []uint64) []uint64 {
	return slices.DeleteFunc(slices.Clone(ids), func(id uint64) bool { return slices.Contains(exclude, id) })
}

// addReplicaHint explains how to add a replica if the user appears to have tried that by extending Members. Otherwise
// it returns "".
func addReplicaHint(own []uint64, rejection *peer.Rejection) string {
	if len(without(rejection.Members, own)) > 0 && !rejection.Bootstrapped {
		return ""
	}
	return ". Options.Members must not be extended: to add a replica to a cluster that was bootstrapped, call AddReplica on a member, " +
		"and start the new one with Join in place of Members"
}
