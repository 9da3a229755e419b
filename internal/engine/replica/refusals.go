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
	return max(election*3/4, minGreetTimeout(election))
}

// probe asks the other initial members, before this one first takes part, whether they
// know better. Who does not answer is not waited for.
func (r *Replica) probe(cfg Config) error {
	var (
		welcome             []uint64
		refusals, misplaced []*peer.Refusal
	)
	for _, places := range []map[uint64]string{cfg.Members, cfg.Contacts} {
		ctx, cancel := context.WithTimeout(context.Background(), probeTimeout(r.try))
		some, more := r.peers.Probe(ctx, places)
		cancel()
		welcome, refusals = append(welcome, some...), append(refusals, more...)
	}
	for _, refusal := range refusals {
		switch {
		case refusal.By == r.id: // this replica has refused the other's answer
		case refusal.Code == peer.CodeRemoved:
			return fmt.Errorf("%w (%w)", r.dir.removedError(), refusal)
		case refusal.Code == peer.CodeWiped:
			return r.wipedError(refusal)
		case r.misplaced(refusal, welcome):
			misplaced = append(misplaced, refusal)
		}
	}
	if err := r.outvoted(); err != nil {
		return err
	}
	for _, refusal := range misplaced {
		// Another initial member there that does not take part yet may have been given the wrong
		// id itself.
		if r.dir.marker.InitialMembers[refusal.By] == "" || refusal.Bootstrapped || 2*len(misplaced) >= len(r.dir.marker.InitialMembers) {
			return r.replacedError(refusal)
		}
	}
	return nil
}

// probeAgain looks for a later member at the address of an initial one, which may have been away
// during probe. The transport reports all other refusals to refused.
func (r *Replica) probeAgain() error {
	welcome, refusals := r.greet(context.Background(), r.otherInitial())
	for _, refusal := range refusals {
		if r.misplaced(refusal, welcome) && r.dir.marker.InitialMembers[refusal.By] == "" {
			return r.replacedError(refusal)
		}
	}
	return nil
}

// misplaced reports whether another replica than the expected one has answered, and no removal explains that.
func (r *Replica) misplaced(refusal *peer.Refusal, welcome []uint64) bool {
	return !r.dir.heals && refusal.Code == peer.CodeReplica && refusal.By != r.id && (len(welcome) == 0 || !r.initialRemoved())
}

// initialRemoved reports whether this replica was told that an initial member was removed. A
// replica that told it so, and welcomes it, is of the cluster and knows this one for a member,
// though one that never started: another replica may well be where the removed one was.
func (r *Replica) initialRemoved() bool {
	return slices.ContainsFunc(ids(r.dir.marker.InitialMembers), r.where.book.Removed)
}

// replacedError is for an initial member that finds, at its first start, another replica of
// the cluster at the address of an initial member: the cluster was bootstrapped long ago. To
// bootstrap it again, with members that have all left it, would make a second one of the same
// name.
func (r *Replica) replacedError(refusal *peer.Refusal) error {
	if r.dir.marker.InitialMembers[refusal.By] != "" {
		return fmt.Errorf("%w: %w. Another initial member of cluster %q answers at the address of one: Members %s has wrong addresses",
			ErrMembers, refusal, r.dir.marker.Cluster, listPlaces(r.dir.marker.InitialMembers))
	}
	return fmt.Errorf("%w: %w. A replica that is no initial member answers at the address of one: cluster %q was bootstrapped already, and Members %v "+
		"is out of date. To take part in it, start a replica under an id that was never used with Join and an empty directory, "+
		"after AddReplica on a member", ErrMembers, refusal, r.dir.marker.Cluster, ids(r.dir.marker.InitialMembers))
}

func (r *Replica) wipedError(refusal *peer.Refusal) error {
	if r.dir.heals {
		return fmt.Errorf("%w: %w. If another process runs as replica %d, stop this one. If none does, empty %s and restart: "+
			"it then joins under a new id", ErrWiped, refusal, r.id, r.dir.path)
	}
	id := max(refusal.Unused, r.where.book.Unused(append(ids(r.dir.marker.InitialMembers), r.id)...))
	return fmt.Errorf("%w: %w. If the disk of replica %d is lost, give that id up: start this process with an empty directory, the new id %d and Join "+
		"(%s), and run %s with QUORUMLOCK_URL set to the dashboard of a replica that works (and its token in QUORUMLOCK_HEADER), or call Admin.ReplaceReplica there. "+
		"With Options.Peers this happens by itself. If the disk is not lost, mount it at %s again, but never a snapshot of it. If another process runs as "+
		"replica %[3]d, this one was started by mistake: stop it, or start it with Join, an empty directory and an id of its own, after AddReplica",
		ErrWiped, refusal, r.id, id, shellWord(fmt.Sprintf("QUORUMLOCK_JOIN=%d=%s", id, r.self.Address)), ReplaceCommand(r.id, id, r.self.Address), r.dir.path)
}

// refused hears that a peer will not talk to this replica, and reports it when
// that leaves the replica without use.
func (r *Replica) refused(refusal *peer.Refusal) {
	r.mu.Lock()
	of := r.running && !r.closed
	if refusal.Code == peer.CodeMembers || refusal.Code == peer.CodeGroups {
		r.differsLocked(refusal)
	}
	if refusal.Unverified {
		r.bootstrap.ignoredAt = time.Now()
	}
	if of && refusal.Code == peer.CodeRemoved {
		r.following.Go(func() { r.expelled(refusal) })
	}
	r.mu.Unlock()
	if !of || refusal.Code == peer.CodeRemoved || refusal.Code == peer.CodeReplica && r.dir.heals { // a successor has the address
		return
	}
	tell, err := r.judge(refusal)
	if err == nil {
		return
	}
	r.logger.Error("this replica has failed", "err", err)
	if tell != nil {
		tell(err)
	}
}

// judge returns what is to be reported, once, and to whom. One peer that knows another
// storage of this replica is enough. Of those that bootstrap in another way it takes most
// initial members that were not removed, else mistaken replicas would stop all the others: of
// those that were added later there may be any number, so they do not count, and they stop
// none that joined. (The members by the log are not asked: just after a start the log says who
// once was one.)
func (r *Replica) judge(refusal *peer.Refusal) (tell func(error), err error) {
	outvoted := r.outvoted()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.running || r.closed {
		return nil, nil
	}
	if text := refusal.Error(); !r.heard[text] && len(r.heard) < maxHeard {
		r.heard[text] = true
		r.logger.Warn("a peer refuses this replica", "peer", refusal.By, "why", refusal.Text)
	}
	switch {
	case refusal.Code == peer.CodeWiped:
		r.carrier.isolated.Store(true)
		if !r.wiped {
			r.wiped = true
			err := r.wipedError(refusal)
			r.following.Go(func() {
				if err := r.dir.noteRefused(err); err != nil {
					r.logger.Error("cannot record that this replica was refused", "err", err)
				}
			})
			return r.events.Refused, err
		}
	case outvoted != nil && !r.bootstrap.told:
		r.bootstrap.told = true
		return r.events.Refused, outvoted
	}
	return nil, nil
}

// maxHeard bounds how many different refusals are logged.
const maxHeard = 100
