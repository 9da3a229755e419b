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

// A bootstrap is what a replica knows of how others bootstrap the cluster. An initial member
// takes part, that is, it exchanges its first message, once most initial members are known to
// have been given the same Members, and more than those that were given others. Until then
// its directory is as good as empty, and its options may still be corrected.
//
// While some initial members are missing, it also waits until it has listened for peer.MeetTime:
// a majority of another list may run that this one does not know of, and each replica of it
// that has this one in its list has greeted it by then.
type bootstrap struct {
	since     time.Time          // when this replica began to listen; zero before
	done      bool               // this replica takes part
	agree     map[uint64]bool    // initial members with the same Members; whether they take part
	dissent   map[uint64]dissent // replicas with others
	ignoredAt time.Time          // the last refusal that was ignored, since it may have come from another cluster
	told      bool               // that this replica is stopped by them
	changed   chan struct{}      // has a token when something of this changed
}

// A dissent is the refusal of a replica that bootstraps in another way.
type dissent struct {
	*peer.Refusal
	at time.Time
}

const minDissentTime = 30 * time.Second

// dissentTime is how long a refusal counts that is not repeated. A replica that is still there repeats it within the meet time.
func (r *Replica) dissentTime() time.Duration { return max(minDissentTime, r.meetTime) }

func newBootstrap() bootstrap {
	return bootstrap{agree: make(map[uint64]bool), dissent: make(map[uint64]dissent), changed: make(chan struct{}, 1)}
}

// met hears from the transport of each replica that has no quarrel with this one.
func (r *Replica) met(other peer.Identity) {
	r.where.greeted(other.Replica)
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.bootstrap.dissent, other.Replica)
	if other.MembersHash != 0 && other.MembersHash == r.self.MembersHash {
		r.bootstrap.agree[other.Replica] = other.Bootstrapped
	}
	proc.Signal(r.bootstrap.changed)
}

// differsLocked notes a refusal. r.mu is held.
func (r *Replica) differsLocked(refusal *peer.Refusal) {
	delete(r.bootstrap.agree, refusal.By)
	r.bootstrap.dissent[refusal.By] = dissent{refusal, time.Now()}
	proc.Signal(r.bootstrap.changed)
}

// otherInitial are the other initial members that were not removed.
func (r *Replica) otherInitial() (others []uint64) {
	for _, id := range ids(r.dir.marker.InitialMembers) {
		if id != r.id && !r.where.book.Removed(id) {
			others = append(others, id)
		}
	}
	return others
}

// differLocked are those that bootstrap in another way, as they said of late. r.mu is held.
func (r *Replica) differLocked() (refusals []*peer.Refusal) {
	for _, id := range slices.Sorted(maps.Keys(r.bootstrap.dissent)) {
		if d := r.bootstrap.dissent[id]; time.Since(d.at) < r.dissentTime() {
			refusals = append(refusals, d.Refusal)
		}
	}
	return refusals
}

// outvoted returns why this replica must stop: most other initial members bootstrap in another
// way, or one of them takes part already while this one does not. A lone one that does not take
// part stops none, whichever of the two is right. Until this one takes part, replicas in whose
// Members it stands count too; afterwards any number of replicas could be started with that
// mistake.
func (r *Replica) outvoted() error {
	others := r.otherInitial()
	r.mu.Lock()
	defer r.mu.Unlock()
	var refusals []*peer.Refusal
	for _, refusal := range r.differLocked() {
		count := slices.Contains(others, refusal.By)
		if !count && !r.bootstrap.done && r.self.MembersHash != 0 && slices.Contains(refusal.Members, r.id) {
			others, count = append(others, refusal.By), true
		}
		if count {
			refusals = append(refusals, refusal)
		}
	}
	bootstrapped := slices.IndexFunc(refusals, func(refusal *peer.Refusal) bool { return refusal.Bootstrapped })
	switch {
	case bootstrapped >= 0 && !r.bootstrap.done:
		return r.bootstrapError(refusals[bootstrapped], refusals)
	case 2*len(refusals) > len(others):
		return r.bootstrapError(slices.MaxFunc(refusals, func(a, b *peer.Refusal) int {
			return len(agreeing(a, refusals)) - len(agreeing(b, refusals))
		}), refusals)
	}
	return nil
}

// agreeing are those of some who refuse for the same reason as one of them.
func agreeing(with *peer.Refusal, all []*peer.Refusal) (by []uint64) {
	for _, refusal := range all {
		if refusal.Code == with.Code && slices.Equal(refusal.Members, with.Members) {
			by = append(by, refusal.By)
		}
	}
	return by
}

// ignoredRefusal reports whether a refusal was ignored of late. It may have come from this cluster after all.
func (r *Replica) ignoredRefusal() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Since(r.bootstrap.ignoredAt) < r.dissentTime()
}

// mayBootstrap tells whether this initial member may take part.
func (r *Replica) mayBootstrap() bool {
	others, ignored := r.otherInitial(), r.ignoredRefusal()
	r.mu.Lock()
	defer r.mu.Unlock()
	agree := 1
	for _, id := range others {
		bootstrapped, ok := r.bootstrap.agree[id]
		if bootstrapped && !r.bootstrap.told {
			return true
		}
		if ok {
			agree++
		}
	}
	dissent := r.differLocked()
	bootstrapped := slices.ContainsFunc(dissent, func(refusal *peer.Refusal) bool { return refusal.Bootstrapped })
	complete := agree == 1+len(others)
	heardAll := !r.bootstrap.since.IsZero() && time.Since(r.bootstrap.since) >= r.meetTime && !ignored
	return !bootstrapped && !r.bootstrap.told && 2*agree > 1+len(others) && agree > len(dissent) && (complete || heardAll)
}

const maxBootstrapPause = 5 * time.Second

// awaitBootstrap has this initial member take part as soon as it may. It asks the others now and
// then, since two that cannot reach each other may still be reached by a majority.
func (r *Replica) awaitBootstrap() {
	r.mu.Lock()
	r.bootstrap.since = time.Now()
	r.mu.Unlock()
	heardAll := time.After(r.meetTime)
	r.logger.Info("waiting to bootstrap the cluster: first for all initial members, then for a majority",
		"at_most", r.meetTime, "members", ids(r.dir.marker.InitialMembers))
	var err error
	pause := probeTimeout(r.try)
	retry := backoff.Exponential{Min: 2 * pause, Max: maxBootstrapPause}
	for err == nil {
		if r.mayBootstrap() { // the last answers may be seconds old
			if err = r.probeAgain(); err == nil && r.mayBootstrap() {
				err = r.takePart()
				break
			}
			continue
		}
		select {
		case <-heardAll:
		case <-r.bootstrap.changed:
		case <-time.After(pause):
			pause = retry.Next()
			err = r.probeAgain()
		case <-r.closing:
			return
		}
	}
	if err != nil {
		r.logger.Error("this replica has failed", "err", err)
		r.mu.Lock()
		tell := r.events.Refused
		r.mu.Unlock()
		if tell != nil {
			tell(err)
		}
	}
}

// takePart lets messages pass, once it is on disk that they may have.
func (r *Replica) takePart() error {
	if err := r.dir.bootstrapped(); err != nil {
		return err
	}
	if err := r.dir.noteUsed(); err != nil {
		return err
	}
	r.mu.Lock()
	r.bootstrap.done = true
	r.mu.Unlock()
	r.peers.Open()
	return nil
}

// bootstrapError is for a replica that bootstraps in another way than those that refuse it.
func (r *Replica) bootstrapError(refusal *peer.Refusal, all []*peer.Refusal) error {
	remedy := "correct the wrong options and restart those replicas; empty the directory of a replica that was started by mistake"
	if refusal.Code == peer.CodeGroups {
		return fmt.Errorf("%w: %w. All replicas need the same Options.Groups: %s", ErrGroups, refusal, remedy)
	}
	own := ids(r.dir.marker.InitialMembers)
	return fmt.Errorf("%w: %w. This one, replica %d, has Members %v; %s. All initial members need the same Members (and the same Restore, or none) from their first start on: %s%s",
		ErrMembers, refusal, r.id, own, compareMembers(agreeing(refusal, all), own, refusal.Members), remedy, hintGrown(own, refusal))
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
	if more := without(own, other); len(more) > 0 {
		text += fmt.Sprintf("; %v are only in its own", more)
	}
	return text
}

func without(ids, these []uint64) []uint64 {
	return slices.DeleteFunc(slices.Clone(ids), func(id uint64) bool { return slices.Contains(these, id) })
}

// hintGrown says how replicas are added, where Members looks as if it had been tried so.
func hintGrown(own []uint64, refusal *peer.Refusal) string {
	if len(without(refusal.Members, own)) > 0 && !refusal.Bootstrapped {
		return ""
	}
	return ". Members never grow: to add a replica to a cluster that was bootstrapped, call AddReplica on a member, " +
		"and start the new one with Join in place of Members"
}
