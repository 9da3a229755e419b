package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// Membership asks as barrier does: what it reads next is this replica's own.
func (s *shard) Membership(ctx context.Context) (raft.Membership, error) {
	r := s.r
	if !r.beginCall() {
		return raft.Membership{}, raft.ErrClosed
	}
	defer r.endCall()
	if r.registry.isRemovedFrom(s.id) {
		return raft.Membership{}, raft.ErrLeft
	}
	if err := ctx.Err(); err != nil {
		return raft.Membership{}, fmt.Errorf("%w: %w", raft.ErrUnknown, err)
	}
	// The engine rounds a deadline down to ticks. It gets a later one, so that a caller can tell from its ctx that time ran out.
	read, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.requestTimeout(ctx))
	defer cancel()
	go func() { // the engine is closed only when nobody calls it any more
		select {
		case <-r.closing:
		case <-ctx.Done():
		case <-read.Done():
		}
		cancel()
	}()
	all, err := r.host.SyncGetShardMembership(read, s.id)
	if err != nil {
		return raft.Membership{}, r.closedOr(fmt.Errorf("%w: %w", raft.ErrUnknown, err))
	}
	m := raft.Membership{Removed: make(map[uint64]bool), Heard: make(map[uint64]bool), Last: all.ConfigChangeID}
	for id := range all.Removed {
		m.Removed[id] = true
	}
	for voting, replicas := range map[bool]map[uint64]string{true: all.Nodes, false: all.NonVotings} {
		for id := range replicas {
			m.Members = append(m.Members, raft.Member{ID: id, Address: r.registry.displayAddress(id), Zone: r.Zone(id),
				Voting: voting, NonVoting: !r.wantsVote(id), MaxLevel: r.maxLevel(id)})
			m.Heard[id] = id == r.id || r.registry.store.Heard(id)
		}
	}
	return m, nil
}

// Change asks the engine for one change. A vote is given only to a replica that most
// voters have on record by now, so that no two copies of it can each have one.
func (s *shard) Change(ctx context.Context, at uint64, c raft.Change) error {
	r := s.r
	if !r.beginCall() {
		return raft.ErrClosed
	}
	defer r.endCall()
	var (
		state  *dragonboat.RequestState
		err    error
		target = hostID(r.dir.marker.Cluster, c.Replica)
	)
	switch c.Kind {
	case raft.AddMember:
		state, err = r.host.RequestAddNonVoting(s.id, c.Replica, target, at, r.requestTimeout(ctx))
	case raft.PromoteMember: // the engine insists on the target that it was added with
		if err := r.checkKnownToQuorum(ctx, c.Replica, s.Members()); err != nil {
			return err
		}
		state, err = r.host.RequestAddReplica(s.id, c.Replica, target, at, r.requestTimeout(ctx))
	case raft.RemoveMember:
		state, err = r.host.RequestDeleteReplica(s.id, c.Replica, at, r.requestTimeout(ctx))
	}
	if err != nil {
		return fmt.Errorf("%w: %w", raft.ErrDropped, err)
	}
	return r.awaitResult(ctx, state)
}

// checkKnownToQuorum is for this replica's own promotion: it greets all voters and wants the welcome
// of most. A copy of it that another majority knows cannot have that.
func (r *Replica) checkKnownToQuorum(ctx context.Context, replica uint64, voters map[uint64]string) error {
	if replica != r.id {
		return fmt.Errorf("%w: only replica %d itself knows whether it is up to date", raft.ErrDropped, replica)
	}
	accepted, rejections := r.handshake(ctx, slices.Collect(maps.Keys(voters)))
	for _, rejection := range rejections {
		if rejection.Code == peer.CodeWiped && rejection.By != r.id {
			return rejection
		}
	}
	if 2*len(accepted) <= len(voters) {
		return fmt.Errorf("%w: %d of %d voters answered", raft.ErrDropped, len(accepted), len(voters))
	}
	return nil
}

func (r *Replica) Introduce(ctx context.Context, replica uint64, address string) error {
	if !r.beginCall() {
		return raft.ErrClosed
	}
	defer r.endCall()
	members, _ := r.registry.locatedMembers()
	start := time.Now()
	responded, _ := r.handshake(ctx, append(members, replica)) // to hear what they know of it
	at, seen := r.registry.store.Address(replica), r.registry.store.Heard(replica)
	if replica == r.id {
		at, seen = r.self.Address, true
	}
	record := r.registry.store.Introduce
	if seen && !hostport.Same(at, address) {
		if replica == r.id || slices.Contains(responded, replica) || r.recentlySeen(replica, start) {
			return fmt.Errorf("%w: replica %d reports the address %q, not %q: to move it, restart it with another Address",
				ErrMember, replica, at, address)
		}
		record = r.registry.store.Relocate
	}
	if replica == r.id {
		return nil
	}
	switch err := record(replica, address, time.Now()); {
	case errors.Is(err, peer.ErrFull):
		return fmt.Errorf("%w: %w: remove others first", ErrMember, err)
	case err != nil:
		return fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	// Every greeting carries the address. A member that this one misses asks for it if it has none (locateMembers), and
	// otherwise hears of it in a later greeting, or from the replica itself.
	members, _ = r.registry.locatedMembers() // the first round may have located more
	r.handshake(ctx, append(members, replica))
	return nil
}

func (r *Replica) Alive(ctx context.Context, replicas []uint64) map[uint64]bool {
	alive := map[uint64]bool{r.id: true}
	if !r.beginCall() {
		return alive
	}
	defer r.endCall()
	start := time.Now()
	accepted, _ := r.handshake(ctx, replicas)
	for _, id := range accepted {
		alive[id] = true
	}
	for _, id := range replicas {
		if r.recentlySeen(id, start) {
			alive[id] = true
		}
	}
	return alive
}

// recentlySeen tells whether this replica, or one that it has greeted, heard another within the two election timeouts
// before a round of greetings began, or since. The round itself may have taken longer than that.
func (r *Replica) recentlySeen(replica uint64, start time.Time) bool {
	window := 2*r.electionTimeout + time.Since(start) // measured first, so that a pause between the two readings does not widen it
	ago := r.peers.Heard(replica)
	return ago >= 0 && ago < window
}

func (r *Replica) Zone(replica uint64) string {
	if replica == r.id {
		return r.self.Zone
	}
	return r.registry.store.Zone(replica)
}

func (r *Replica) Elections() map[uint64]time.Duration {
	all := r.peers.Elections()
	maps.DeleteFunc(all, func(id uint64, _ time.Duration) bool { return r.registry.store.Removed(id) })
	return all
}

func (r *Replica) Places() map[uint64]string {
	all := make(map[uint64]string)
	for _, id := range slices.Concat(sortedIDs(r.registry.store.Addresses()), r.otherInitialMembers()) {
		all[id] = r.registry.displayAddress(id)
	}
	return all
}

func (r *Replica) maxLevel(replica uint64) int {
	if replica == r.id {
		return int(r.self.Level)
	}
	return int(r.peers.Speaks(replica))
}

func (r *Replica) wantsVote(replica uint64) bool {
	if replica == r.id {
		return !r.self.NoVote
	}
	return r.registry.store.WantsVote(replica)
}

// watchMembership learns of each change of the members, and does what it means for this one's
// peers. It ends when the replica is closed, or was removed.
func (r *Replica) watchMembership() {
	var unfinished partialRemovals
	for {
		var remind <-chan time.Time
		if len(unfinished) > 0 {
			remind = time.After(r.electionTimeout)
		}
		select {
		case <-remind:
			r.announceRemovals(unfinished)
			continue
		case <-r.registry.membershipChanged:
		case <-r.closing:
			return
		}
		retry := backoff.Exponential{Min: r.tick, Max: r.electionTimeout}
		for {
			if r.registry.removedCount() == len(r.shards) {
				r.handleOwnRemoval(nil)
				return
			}
			if removed, partial, err := r.readRemovals(); err == nil {
				unfinished = partial
				r.recordRemovals(removed)
				break
			}
			select {
			case <-time.After(retry.Next()):
			case <-r.closing:
				return
			}
		}
	}
}

// RemovedOfAll returns who was removed from every shard. One by one they are told to
// leave: until the last one is done, a replica is still needed in it.
func (r *Replica) RemovedOfAll() (map[uint64]bool, error) {
	removed, _, err := r.readRemovals()
	return removed, err
}

// recordRemovals refuses who was removed, for good, and tells them.
func (r *Replica) recordRemovals(removed map[uint64]bool) {
	newlyRemoved := make(map[uint64]string)
	for id := range removed {
		if id != r.id && !r.registry.store.Removed(id) {
			newlyRemoved[id] = r.registry.Address(id)
		}
	}
	if len(newlyRemoved) > 0 {
		if err := r.registry.store.Remove(sortedIDs(newlyRemoved)...); err != nil {
			r.logger.Error("cannot record which replicas were removed", "err", err)
		}
		r.workers.Go(func() { r.peers.Dismiss(newlyRemoved) })
	}
	r.mu.Lock()
	notify := r.events.Members
	r.mu.Unlock()
	if notify != nil {
		notify()
	}
}

// handleOwnRemoval is called when this replica knows that it was removed: by its own log, or
// by a peer's refusal.
func (r *Replica) handleOwnRemoval(rejection *peer.Refusal) {
	r.transport.isolated.Store(true)
	r.mu.Lock()
	notify := r.events.Refused
	if r.removed || r.closed {
		notify = nil
	}
	r.removed = true
	r.mu.Unlock()
	if notify == nil {
		return
	}
	err := r.dir.removedError()
	if rejection != nil {
		err = fmt.Errorf("%w (%w)", err, rejection)
	}
	r.logger.Error("this replica has failed", "err", err)
	notify(err)
	if err := r.dir.markRemoved(); err != nil {
		r.logger.Error("cannot record that this replica was removed", "err", err)
	}
}
