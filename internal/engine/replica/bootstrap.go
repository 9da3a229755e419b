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

// A bootstrapState is what a replica knows of how others bootstrap the cluster. An initial member
// takes part, that is, it exchanges its first message, once most initial members are known to
// have been given the same Members, and more than those that were given others. Until then
// its directory is as good as empty, and its options may still be corrected.
//
// While some initial members are missing, it also waits until it has listened for peer.MeetTime:
// a majority of another list may run that this one does not know of, and each replica of it
// that has this one in its list has greeted it by then.
type bootstrapState struct {
	listeningSince   time.Time                    // when this replica began to listen; zero before
	participating    bool                         // this replica takes part
	agreeing         map[uint64]bool              // initial members with the same Members; whether they take part
	conflicts        map[uint64]bootstrapConflict // replicas with others
	ignoredAt        time.Time                    // the last refusal that was ignored, since it may have come from another cluster
	conflictReported bool                         // that this replica is stopped by them
	changed          chan struct{}                // has a token when something of this changed
}

// A bootstrapConflict is the refusal of a replica that bootstraps in another way.
type bootstrapConflict struct {
	*peer.Refusal
	at time.Time
}

const minConflictTTL = 30 * time.Second

// conflictTTL is how long a refusal counts that is not repeated. A replica that is still there repeats it within the meet time.
func (r *Replica) conflictTTL() time.Duration { return max(minConflictTTL, r.bootstrapWait) }

func newBootstrapState() bootstrapState {
	return bootstrapState{agreeing: make(map[uint64]bool), conflicts: make(map[uint64]bootstrapConflict), changed: make(chan struct{}, 1)}
}

// onHandshake hears from the transport of each replica that has no quarrel with this one.
func (r *Replica) onHandshake(other peer.Identity) {
	r.registry.clearDiscovered(other.Replica)
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.bootstrap.conflicts, other.Replica)
	if other.MembersHash != 0 && other.MembersHash == r.self.MembersHash {
		r.bootstrap.agreeing[other.Replica] = other.Bootstrapped
	}
	proc.Signal(r.bootstrap.changed)
}

// recordConflictLocked notes a refusal. r.mu is held.
func (r *Replica) recordConflictLocked(rejection *peer.Refusal) {
	delete(r.bootstrap.agreeing, rejection.By)
	r.bootstrap.conflicts[rejection.By] = bootstrapConflict{rejection, time.Now()}
	proc.Signal(r.bootstrap.changed)
}

// otherInitialMembers are the other initial members that were not removed.
func (r *Replica) otherInitialMembers() (others []uint64) {
	for _, id := range sortedIDs(r.dir.marker.InitialMembers) {
		if id != r.id && !r.registry.store.Removed(id) {
			others = append(others, id)
		}
	}
	return others
}

// recentConflictsLocked are those that bootstrap in another way, as they said of late. r.mu is held.
func (r *Replica) recentConflictsLocked() (rejections []*peer.Refusal) {
	for _, id := range slices.Sorted(maps.Keys(r.bootstrap.conflicts)) {
		if d := r.bootstrap.conflicts[id]; time.Since(d.at) < r.conflictTTL() {
			rejections = append(rejections, d.Refusal)
		}
	}
	return rejections
}

// checkBootstrapConflicts returns why this replica must stop: most other initial members bootstrap in another
// way, or one of them takes part already while this one does not. A lone one that does not take
// part stops none, whichever of the two is right. Until this one takes part, replicas in whose
// Members it stands count too; afterwards any number of replicas could be started with that
// mistake.
func (r *Replica) checkBootstrapConflicts() error {
	others := r.otherInitialMembers()
	r.mu.Lock()
	defer r.mu.Unlock()
	var rejections []*peer.Refusal
	for _, rejection := range r.recentConflictsLocked() {
		counts := slices.Contains(others, rejection.By)
		if !counts && !r.bootstrap.participating && r.self.MembersHash != 0 && slices.Contains(rejection.Members, r.id) {
			others, counts = append(others, rejection.By), true
		}
		if counts {
			rejections = append(rejections, rejection)
		}
	}
	bootstrapped := slices.IndexFunc(rejections, func(rejection *peer.Refusal) bool { return rejection.Bootstrapped })
	switch {
	case bootstrapped >= 0 && !r.bootstrap.participating:
		return r.bootstrapError(rejections[bootstrapped], rejections)
	case 2*len(rejections) > len(others):
		return r.bootstrapError(slices.MaxFunc(rejections, func(a, b *peer.Refusal) int {
			return len(rejectersWithSameReason(a, rejections)) - len(rejectersWithSameReason(b, rejections))
		}), rejections)
	}
	return nil
}

// rejectersWithSameReason are those of some who refuse for the same reason as one of them.
func rejectersWithSameReason(with *peer.Refusal, all []*peer.Refusal) (by []uint64) {
	for _, rejection := range all {
		if rejection.Code == with.Code && slices.Equal(rejection.Members, with.Members) {
			by = append(by, rejection.By)
		}
	}
	return by
}

// recentlyIgnoredRejection reports whether a refusal was ignored of late. It may have come from this cluster after all.
func (r *Replica) recentlyIgnoredRejection() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Since(r.bootstrap.ignoredAt) < r.conflictTTL()
}

// mayBootstrap tells whether this initial member may take part.
func (r *Replica) mayBootstrap() bool {
	others, ignored := r.otherInitialMembers(), r.recentlyIgnoredRejection()
	r.mu.Lock()
	defer r.mu.Unlock()
	agree := 1
	for _, id := range others {
		bootstrapped, ok := r.bootstrap.agreeing[id]
		if bootstrapped && !r.bootstrap.conflictReported {
			return true
		}
		if ok {
			agree++
		}
	}
	conflicts := r.recentConflictsLocked()
	bootstrapped := slices.ContainsFunc(conflicts, func(rejection *peer.Refusal) bool { return rejection.Bootstrapped })
	complete := agree == 1+len(others)
	waitOver := !r.bootstrap.listeningSince.IsZero() && time.Since(r.bootstrap.listeningSince) >= r.bootstrapWait && !ignored
	return !bootstrapped && !r.bootstrap.conflictReported && 2*agree > 1+len(others) && agree > len(conflicts) && (complete || waitOver)
}

const maxBootstrapBackoff = 5 * time.Second

// awaitBootstrap has this initial member take part as soon as it may. It asks the others now and
// then, since two that cannot reach each other may still be reached by a majority.
func (r *Replica) awaitBootstrap() {
	r.mu.Lock()
	r.bootstrap.listeningSince = time.Now()
	r.mu.Unlock()
	waitOver := time.After(r.bootstrapWait)
	r.logger.Info("waiting to bootstrap the cluster: first for all initial members, then for a majority",
		"at_most", r.bootstrapWait, "members", sortedIDs(r.dir.marker.InitialMembers))
	var err error
	delay := probeTimeout(r.electionTimeout)
	retry := backoff.Exponential{Min: 2 * delay, Max: maxBootstrapBackoff}
	for err == nil {
		if r.mayBootstrap() { // the last answers may be seconds old
			if err = r.reprobeInitialMembers(); err == nil && r.mayBootstrap() {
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
		notify := r.events.Refused
		r.mu.Unlock()
		if notify != nil {
			notify(err)
		}
	}
}

// startParticipating lets messages pass, once it is on disk that they may have.
func (r *Replica) startParticipating() error {
	if err := r.dir.markBootstrapped(); err != nil {
		return err
	}
	if err := r.dir.markDiscoveryUsed(); err != nil {
		return err
	}
	r.mu.Lock()
	r.bootstrap.participating = true
	r.mu.Unlock()
	r.peers.Open()
	return nil
}

// bootstrapError is for a replica that bootstraps in another way than those that refuse it.
func (r *Replica) bootstrapError(rejection *peer.Refusal, all []*peer.Refusal) error {
	remedy := "correct the wrong options and restart those replicas; empty the directory of a replica that was started by mistake"
	if rejection.Code == peer.CodeGroups {
		return fmt.Errorf("%w: %w. All replicas need the same Options.Groups: %s", ErrGroups, rejection, remedy)
	}
	own := sortedIDs(r.dir.marker.InitialMembers)
	return fmt.Errorf("%w: %w. This one, replica %d, has Members %v; %s. All initial members need the same Members (and the same Restore, or none) from their first start on: %s%s",
		ErrMembers, rejection, r.id, own, compareMembers(rejectersWithSameReason(rejection, all), own, rejection.Members), remedy, addReplicaHint(own, rejection))
}

// compareMembers says in what the list of a replica and that of others differ.
func compareMembers(by, own, other []uint64) string {
	switch {
	case len(other) == 0:
		return fmt.Sprintf("%v, of an older version, say no more", by)
	case slices.Equal(own, other):
		return fmt.Sprintf("%v have the same, but not the same Restore", by)
	}
	text := fmt.Sprintf("%v have %v", by, other)
	if lacks := without(other, own); len(lacks) > 0 {
		text += fmt.Sprintf("; %v are only in theirs", lacks)
	}
	if extra := without(own, other); len(extra) > 0 {
		text += fmt.Sprintf("; %v are only in its own", extra)
	}
	return text
}

func without(ids, these []uint64) []uint64 {
	return slices.DeleteFunc(slices.Clone(ids), func(id uint64) bool { return slices.Contains(these, id) })
}

// addReplicaHint says how replicas are added, where Members looks as if it had been tried so.
func addReplicaHint(own []uint64, rejection *peer.Refusal) string {
	if len(without(rejection.Members, own)) > 0 && !rejection.Bootstrapped {
		return ""
	}
	return ". Members never grow: to add a replica to a cluster that was bootstrapped, call AddReplica on a member, " +
		"and start the new one with Join in place of Members"
}
