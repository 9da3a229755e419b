package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// probeTimeout bounds the wait for peers that may be down. It has room for the three round trips of a handshake with TLS.
func probeTimeout(election time.Duration) time.Duration {
	return max(election*3/4, minHandshakeTimeout(election))
}

// probeBeforeBootstrap asks the other initial members, before this one first takes part, whether they
// know better. Who does not answer is not waited for.
func (r *Replica) probeBeforeBootstrap(cfg Config) error {
	var (
		accepted                  []uint64
		rejections, wrongReplicas []*peer.Refusal
	)
	for _, addresses := range []map[uint64]string{cfg.Members, cfg.Contacts} {
		ctx, cancel := context.WithTimeout(context.Background(), probeTimeout(r.electionTimeout))
		ok, rejected := r.peers.Probe(ctx, addresses)
		cancel()
		accepted, rejections = append(accepted, ok...), append(rejections, rejected...)
	}
	for _, rejection := range rejections {
		switch {
		case rejection.By == r.id: // this replica has refused the other's answer
		case rejection.Code == peer.CodeRemoved:
			return fmt.Errorf("%w (%w)", r.dir.removedError(), rejection)
		case rejection.Code == peer.CodeWiped:
			return r.wipedError(rejection)
		case r.isWrongReplica(rejection, accepted):
			wrongReplicas = append(wrongReplicas, rejection)
		}
	}
	if err := r.checkBootstrapConflicts(); err != nil {
		return err
	}
	for _, rejection := range wrongReplicas {
		// Another initial member there that does not take part yet may have been given the wrong
		// id itself.
		if r.dir.marker.InitialMembers[rejection.By] == "" || rejection.Bootstrapped || 2*len(wrongReplicas) >= len(r.dir.marker.InitialMembers) {
			return r.wrongReplicaError(rejection)
		}
	}
	return nil
}

// reprobeInitialMembers looks for a later member at the address of an initial one, which may have been away
// during probe. The transport reports all other refusals to refused.
func (r *Replica) reprobeInitialMembers() error {
	accepted, rejections := r.handshake(context.Background(), r.otherInitialMembers())
	for _, rejection := range rejections {
		if r.isWrongReplica(rejection, accepted) && r.dir.marker.InitialMembers[rejection.By] == "" {
			return r.wrongReplicaError(rejection)
		}
	}
	return nil
}

// isWrongReplica reports whether another replica than the expected one has answered, and no removal explains that.
func (r *Replica) isWrongReplica(rejection *peer.Refusal, accepted []uint64) bool {
	return !r.dir.selfHealing && rejection.Code == peer.CodeReplica && rejection.By != r.id && (len(accepted) == 0 || !r.anyInitialMemberRemoved())
}

// anyInitialMemberRemoved reports whether this replica was told that an initial member was removed. A
// replica that told it so, and welcomes it, is of the cluster and knows this one for a member,
// though one that never started: another replica may well be where the removed one was.
func (r *Replica) anyInitialMemberRemoved() bool {
	return slices.ContainsFunc(sortedIDs(r.dir.marker.InitialMembers), r.registry.store.Removed)
}

// wrongReplicaError is for an initial member that finds, at its first start, another replica of
// the cluster at the address of an initial member: the cluster was bootstrapped long ago. To
// bootstrap it again, with members that have all left it, would make a second one of the same
// name.
func (r *Replica) wrongReplicaError(rejection *peer.Refusal) error {
	if r.dir.marker.InitialMembers[rejection.By] != "" {
		return fmt.Errorf("%w: %w. Another initial member of cluster %q answers at the address of one: Members %s has wrong addresses",
			ErrMembers, rejection, r.dir.marker.Cluster, formatAddresses(r.dir.marker.InitialMembers))
	}
	return fmt.Errorf("%w: %w. A replica that is no initial member answers at the address of one: cluster %q was bootstrapped already, and Members %v "+
		"is out of date. To take part in it, start a replica under an id that was never used with Join and an empty directory, "+
		"after AddReplica on a member", ErrMembers, rejection, r.dir.marker.Cluster, sortedIDs(r.dir.marker.InitialMembers))
}

func (r *Replica) wipedError(rejection *peer.Refusal) error {
	if r.dir.selfHealing {
		return fmt.Errorf("%w: %w. If another process runs as replica %d, stop this one. If none does, empty %s and restart: "+
			"it then joins under a new id", ErrWiped, rejection, r.id, r.dir.path)
	}
	id := max(rejection.Unused, r.registry.store.Unused(append(sortedIDs(r.dir.marker.InitialMembers), r.id)...))
	return fmt.Errorf("%w: %w. If the disk of replica %d is lost, give that id up: start this process with an empty directory, the new id %d and Join "+
		"(%s), and run %s with QUORUMLOCK_URL set to the dashboard of a replica that works (and its token in QUORUMLOCK_HEADER), or call Admin.ReplaceReplica there. "+
		"With Options.Peers this happens by itself. If the disk is not lost, mount it at %s again, but never a snapshot of it. If another process runs as "+
		"replica %[3]d, this one was started by mistake: stop it, or start it with Join, an empty directory and an id of its own, after AddReplica",
		ErrWiped, rejection, r.id, id, shellQuote(fmt.Sprintf("QUORUMLOCK_JOIN=%d=%s", id, r.self.Address)), ReplaceCommand(r.id, id, r.self.Address), r.dir.path)
}

// handleRejection hears that a peer will not talk to this replica, and reports it when
// that leaves the replica without use.
func (r *Replica) handleRejection(rejection *peer.Refusal) {
	r.mu.Lock()
	active := r.running && !r.closed
	if rejection.Code == peer.CodeMembers || rejection.Code == peer.CodeGroups {
		r.recordConflictLocked(rejection)
	}
	if rejection.Unverified {
		r.bootstrap.ignoredAt = time.Now()
	}
	if active && rejection.Code == peer.CodeRemoved {
		r.workers.Go(func() { r.handleOwnRemoval(rejection) })
	}
	r.mu.Unlock()
	if !active || rejection.Code == peer.CodeRemoved || rejection.Code == peer.CodeReplica && r.dir.selfHealing { // a successor has the address
		return
	}
	notify, err := r.evaluateRejection(rejection)
	if err == nil {
		return
	}
	r.logger.Error("this replica has failed", "err", err)
	if notify != nil {
		notify(err)
	}
}

// evaluateRejection returns what is to be reported, once, and to whom. One peer that knows another
// storage of this replica is enough. Of those that bootstrap in another way it takes most
// initial members that were not removed, else mistaken replicas would stop all the others: of
// those that were added later there may be any number, so they do not count, and they stop
// none that joined. (The members by the log are not asked: just after a start the log says who
// once was one.)
func (r *Replica) evaluateRejection(rejection *peer.Refusal) (notify func(error), err error) {
	conflict := r.checkBootstrapConflicts()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.running || r.closed {
		return nil, nil
	}
	if text := rejection.Error(); !r.loggedRejections[text] && len(r.loggedRejections) < maxLoggedRejections {
		r.loggedRejections[text] = true
		r.logger.Warn("a peer refuses this replica", "peer", rejection.By, "why", rejection.Text)
	}
	switch {
	case rejection.Code == peer.CodeWiped:
		r.transport.isolated.Store(true)
		if !r.wiped {
			r.wiped = true
			err := r.wipedError(rejection)
			r.workers.Go(func() {
				if err := r.dir.recordRejection(err); err != nil {
					r.logger.Error("cannot record that this replica was refused", "err", err)
				}
			})
			return r.events.Refused, err
		}
	case conflict != nil && !r.bootstrap.conflictReported:
		r.bootstrap.conflictReported = true
		return r.events.Refused, conflict
	}
	return nil, nil
}

// maxLoggedRejections bounds how many different refusals are logged.
const maxLoggedRejections = 100
