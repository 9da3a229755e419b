package replica

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A bootstrap tracks whether the peers were configured to bootstrap the same cluster as this replica.
//
// An initial member starts participating (exchanging Raft messages) once a quorum of the initial members is known to
// have the same Options.Members, and these outnumber the replicas with a conflicting configuration. Until then a
// restart treats its data directory as empty, so its options can still be corrected. The fields named Bootstrapped, in
// handshakes and rejections, say whether a peer participates.
//
// While some initial members are missing, the replica also waits. A cluster with a different member list may already be
// running. Meanwhile each of its replicas that lists this one attempts a handshake, which reveals the conflict.
type bootstrap struct {
	self   *peer.Identity
	others func() []uint64 // see Replica.otherInitialMembers
	wait   time.Duration   // for missing initial members

	metOtherCredentials func(within time.Duration) bool // see peer.Transport.MetOtherCredentials

	mu                    *sync.Mutex // the replica's
	participating         bool
	conflictReported      bool                         // the conflicts have been reported as this replica's failure
	sameConfig            map[uint64]bool              // has a key for each initial member with the same Members; true if it participates
	conflicts             map[uint64]bootstrapConflict // replicas with a different configuration
	unverifiedRejectionAt time.Time                    // when a rejection last came from a peer not proven to be in this cluster
	changed               chan struct{}                // signaled when sameConfig or conflicts changes
}

// A bootstrapConflict is a rejection from a peer that has a different bootstrap configuration.
type bootstrapConflict struct {
	*peer.Rejection
	at time.Time
}

// conflictTTL returns how long a rejection counts unless it is repeated. A live peer repeats it within b.wait.
func (b *bootstrap) conflictTTL() time.Duration { return max(30*time.Second, b.wait) }

func (b *bootstrap) recordHandshake(other peer.Identity) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.conflicts, other.Replica)
	if other.MembersHash != 0 && other.MembersHash == b.self.MembersHash {
		b.sameConfig[other.Replica] = other.Bootstrapped
	}
	proc.Signal(b.changed)
}

func (b *bootstrap) recordRejection(rejection *peer.Rejection) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if rejection.Code == peer.CodeBootstrapMismatch || rejection.Code == peer.CodeGroupCountMismatch {
		delete(b.sameConfig, rejection.By)
		b.conflicts[rejection.By] = bootstrapConflict{rejection, time.Now()}
		proc.Signal(b.changed)
	}
	// An unverified rejection may come from another cluster. The transport has already replaced its code with one that
	// is not fatal, so such a rejection only delays a bootstrap.
	if rejection.Unverified {
		b.unverifiedRejectionAt = time.Now()
	}
}

// otherInitialMembers returns the initial members other than this replica, except those that were removed.
func (r *Replica) otherInitialMembers() (others []uint64) {
	for _, id := range r.self.Members {
		if id != r.id && !r.registry.store.Removed(id) {
			others = append(others, id)
		}
	}
	return others
}

// recentConflictsLocked returns the unexpired rejections from peers with a different configuration.
func (b *bootstrap) recentConflictsLocked() (rejections []*peer.Rejection) {
	for _, id := range slices.Sorted(maps.Keys(b.conflicts)) {
		if conflict := b.conflicts[id]; time.Since(conflict.at) < b.conflictTTL() {
			rejections = append(rejections, conflict.Rejection)
		}
	}
	return rejections
}

// checkConflicts returns an error if this replica must stop because of its configuration: more than half of
// the other initial members conflict with it, or a conflicting member already participates while this replica does not.
// A minority of conflicting peers that do not participate is not an error, since either side may be the misconfigured
// one.
//
// While this replica is an initial member that does not participate yet, any peer whose Members include it also counts
// as an initial member. Afterward such peers are ignored, because any number of them could be started by mistake.
func (b *bootstrap) checkConflicts() error {
	others := b.others()
	b.mu.Lock()
	defer b.mu.Unlock()
	isInitialMember := b.self.MembersHash != 0
	var rejections []*peer.Rejection
	for _, rejection := range b.recentConflictsLocked() {
		counts := slices.Contains(others, rejection.By)
		if !counts && !b.participating && isInitialMember && slices.Contains(rejection.Members, b.self.Replica) {
			others, counts = append(others, rejection.By), true
		}
		if counts {
			rejections = append(rejections, rejection)
		}
	}
	firstParticipating := slices.IndexFunc(rejections, func(rejection *peer.Rejection) bool { return rejection.Bootstrapped })
	switch {
	case firstParticipating >= 0 && !b.participating:
		return b.conflictError(rejections[firstParticipating], rejections)
	case 2*len(rejections) > len(others):
		return b.conflictError(slices.MaxFunc(rejections, func(x, y *peer.Rejection) int {
			return len(rejectersWithSameReason(x, rejections)) - len(rejectersWithSameReason(y, rejections))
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
func (b *bootstrap) recentlyRejectedByUnverifiedPeer() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Since(b.unverifiedRejectionAt) < b.conflictTTL()
}

// mayParticipate reports whether this initial member may start participating. It has been listening for waited.
func (b *bootstrap) mayParticipate(waited time.Duration) bool {
	others := b.others()
	clusterMayExist := b.recentlyRejectedByUnverifiedPeer() || b.metOtherCredentials(b.conflictTTL())
	b.mu.Lock()
	defer b.mu.Unlock()
	agree := 1
	for _, id := range others {
		participates, agrees := b.sameConfig[id]
		if participates && !b.conflictReported {
			return true
		}
		if agrees {
			agree++
		}
	}
	conflicts := b.recentConflictsLocked()
	conflictParticipates := slices.ContainsFunc(conflicts, func(rejection *peer.Rejection) bool { return rejection.Bootstrapped })
	allAgree := agree == 1+len(others)
	waitOver := waited >= b.wait && !clusterMayExist
	return !conflictParticipates && !b.conflictReported && 2*agree > 1+len(others) && agree > len(conflicts) && (allAgree || waitOver)
}

const maxBootstrapBackoff = 5 * time.Second

// awaitParticipation makes this initial member participate as soon as mayParticipate allows it. It probes the other
// members periodically, to learn when one of them participates. That member may have formed a quorum with members that
// this replica cannot reach.
func (r *Replica) awaitParticipation() {
	start, waitOver := time.Now(), time.After(r.bootstrap.wait)
	r.logger.Info("waiting to bootstrap the cluster: all initial members are needed until at_most has passed, and then a majority is enough",
		"at_most", r.bootstrap.wait, "members", r.self.Members)
	var err error
	delay := probeTimeout(r.electionTimeout)
	retry := backoff.Exponential{Min: 2 * delay, Max: maxBootstrapBackoff}
	for err == nil {
		if r.bootstrap.mayParticipate(time.Since(start)) { // the last responses may be seconds old
			if err = r.reprobeInitialMembers(); err == nil && r.bootstrap.mayParticipate(time.Since(start)) {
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
		r.reportFailure(err)
	}
}

// startParticipating durably marks the directory as bootstrapped, and then lets Raft messages pass.
func (r *Replica) startParticipating() error {
	if err := r.dir.MarkBootstrapped(); err != nil {
		return err
	}
	r.mu.Lock()
	r.bootstrap.participating = true
	r.mu.Unlock()
	r.peers.Open() // the transport has allowed only handshakes so far
	return nil
}

// conflictError returns the error for a replica whose bootstrap configuration conflicts with that of its peers.
func (b *bootstrap) conflictError(rejection *peer.Rejection, all []*peer.Rejection) error {
	remedy := "correct the wrong options and restart those replicas; empty the directory of a replica that was started by mistake"
	if rejection.Code == peer.CodeGroupCountMismatch {
		return fmt.Errorf("%w: %w. All replicas need the same Options.Groups: %s", errs.ErrGroups, rejection, remedy)
	}
	own := b.self.Members
	return fmt.Errorf("%w: %w. This one, replica %d, has Members %v; %s. All initial members need the same Members (and the same Options.Restore, or none) from their first start on: %s%s",
		errs.ErrMembers, rejection, b.self.Replica, own, compareMembers(rejectersWithSameReason(rejection, all), own, rejection.Members), remedy, addReplicaHint(own, rejection))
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
