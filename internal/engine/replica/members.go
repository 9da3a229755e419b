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
	if !r.enter() {
		return raft.Membership{}, raft.ErrClosed
	}
	defer r.leave()
	if r.where.hasLeft(s.id) {
		return raft.Membership{}, raft.ErrLeft
	}
	if err := ctx.Err(); err != nil {
		return raft.Membership{}, fmt.Errorf("%w: %w", raft.ErrUnknown, err)
	}
	// The engine rounds a deadline down to ticks. It gets a later one, so that a caller can tell from its ctx that time ran out.
	read, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.patience(ctx))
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
	for voting, some := range map[bool]map[uint64]string{true: all.Nodes, false: all.NonVotings} {
		for id := range some {
			m.Members = append(m.Members, raft.Member{ID: id, Address: r.where.shown(id), Zone: r.Zone(id),
				Voting: voting, NonVoting: !r.wantsVote(id), MaxLevel: r.speaks(id)})
			m.Heard[id] = id == r.id || r.where.book.Heard(id)
		}
	}
	return m, nil
}

// Change asks the engine for one change. A vote is given only to a replica that most
// voters have on record by now, so that no two copies of it can each have one.
func (s *shard) Change(ctx context.Context, at uint64, c raft.Change) error {
	r := s.r
	if !r.enter() {
		return raft.ErrClosed
	}
	defer r.leave()
	var (
		state  *dragonboat.RequestState
		err    error
		target = hostID(r.dir.marker.Cluster, c.Replica)
	)
	switch c.Kind {
	case raft.AddMember:
		state, err = r.host.RequestAddNonVoting(s.id, c.Replica, target, at, r.patience(ctx))
	case raft.PromoteMember: // the engine insists on the target that it was added with
		if err := r.known(ctx, c.Replica, s.Members()); err != nil {
			return err
		}
		state, err = r.host.RequestAddReplica(s.id, c.Replica, target, at, r.patience(ctx))
	case raft.RemoveMember:
		state, err = r.host.RequestDeleteReplica(s.id, c.Replica, at, r.patience(ctx))
	}
	if err != nil {
		return fmt.Errorf("%w: %w", raft.ErrDropped, err)
	}
	return r.outcome(ctx, state)
}

// known is for this replica's own promotion: it greets all voters and wants the welcome
// of most. A copy of it that another majority knows cannot have that.
func (r *Replica) known(ctx context.Context, replica uint64, voters map[uint64]string) error {
	if replica != r.id {
		return fmt.Errorf("%w: only replica %d itself knows whether it is up to date", raft.ErrDropped, replica)
	}
	welcome, refusals := r.greet(ctx, slices.Collect(maps.Keys(voters)))
	for _, refusal := range refusals {
		if refusal.Code == peer.CodeWiped && refusal.By != r.id {
			return refusal
		}
	}
	if 2*len(welcome) <= len(voters) {
		return fmt.Errorf("%w: %d of %d voters answered", raft.ErrDropped, len(welcome), len(voters))
	}
	return nil
}

func (r *Replica) Introduce(ctx context.Context, replica uint64, address string) error {
	if !r.enter() {
		return raft.ErrClosed
	}
	defer r.leave()
	members, _ := r.where.located()
	begun := time.Now()
	answer, _ := r.greet(ctx, append(members, replica)) // to hear what they know of it
	at, heard := r.where.book.Address(replica), r.where.book.Heard(replica)
	if replica == r.id {
		at, heard = r.self.Address, true
	}
	note := r.where.book.Introduce
	if heard && !hostport.Same(at, address) {
		if replica == r.id || slices.Contains(answer, replica) || r.lately(replica, begun) {
			return fmt.Errorf("%w: replica %d reports the address %q, not %q: to move it, restart it with another Address",
				ErrMember, replica, at, address)
		}
		note = r.where.book.Relocate
	}
	if replica == r.id {
		return nil
	}
	switch err := note(replica, address, time.Now()); {
	case errors.Is(err, peer.ErrFull):
		return fmt.Errorf("%w: %w: remove others first", ErrMember, err)
	case err != nil:
		return fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	// Every greeting carries the address. A member that this one misses asks for it if it has none (locateMembers), and
	// otherwise hears of it in a later greeting, or from the replica itself.
	members, _ = r.where.located() // the first round may have located more
	r.greet(ctx, append(members, replica))
	return nil
}

func (r *Replica) Alive(ctx context.Context, replicas []uint64) map[uint64]bool {
	alive := map[uint64]bool{r.id: true}
	if !r.enter() {
		return alive
	}
	defer r.leave()
	begun := time.Now()
	welcome, _ := r.greet(ctx, replicas)
	for _, id := range welcome {
		alive[id] = true
	}
	for _, id := range replicas {
		if r.lately(id, begun) {
			alive[id] = true
		}
	}
	return alive
}

// lately tells whether this replica, or one that it has greeted, heard another within the two election timeouts
// before a round of greetings began, or since. The round itself may have taken longer than that.
func (r *Replica) lately(replica uint64, begun time.Time) bool {
	window := 2*r.try + time.Since(begun) // measured first, so that a pause between the two readings does not widen it
	ago := r.peers.Heard(replica)
	return ago >= 0 && ago < window
}

func (r *Replica) Zone(replica uint64) string {
	if replica == r.id {
		return r.self.Zone
	}
	return r.where.book.Zone(replica)
}

func (r *Replica) Elections() map[uint64]time.Duration {
	all := r.peers.Elections()
	maps.DeleteFunc(all, func(id uint64, _ time.Duration) bool { return r.where.book.Removed(id) })
	return all
}

func (r *Replica) Places() map[uint64]string {
	all := make(map[uint64]string)
	for _, id := range slices.Concat(ids(r.where.book.Addresses()), r.otherInitial()) {
		all[id] = r.where.shown(id)
	}
	return all
}

func (r *Replica) speaks(replica uint64) int {
	if replica == r.id {
		return int(r.self.Level)
	}
	return int(r.peers.Speaks(replica))
}

func (r *Replica) wantsVote(replica uint64) bool {
	if replica == r.id {
		return !r.self.NoVote
	}
	return r.where.book.WantsVote(replica)
}

// follow learns of each change of the members, and does what it means for this one's
// peers. It ends when the replica is closed, or was removed.
func (r *Replica) follow() {
	var unfinished partialRemovals
	for {
		var remind <-chan time.Time
		if len(unfinished) > 0 {
			remind = time.After(r.try)
		}
		select {
		case <-remind:
			r.announceRemovals(unfinished)
			continue
		case <-r.where.moved:
		case <-r.closing:
			return
		}
		retry := backoff.Exponential{Min: r.tick, Max: r.try}
		for {
			if r.where.leaves() == len(r.shards) {
				r.expelled(nil)
				return
			}
			if removed, partial, err := r.removals(); err == nil {
				unfinished = partial
				r.settle(removed)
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
	removed, _, err := r.removals()
	return removed, err
}

// settle refuses who was removed, for good, and tells them.
func (r *Replica) settle(removed map[uint64]bool) {
	gone := make(map[uint64]string)
	for id := range removed {
		if id != r.id && !r.where.book.Removed(id) {
			gone[id] = r.where.Address(id)
		}
	}
	if len(gone) > 0 {
		if err := r.where.book.Remove(ids(gone)...); err != nil {
			r.logger.Error("cannot record which replicas were removed", "err", err)
		}
		r.following.Go(func() { r.peers.Dismiss(gone) })
	}
	r.mu.Lock()
	tell := r.events.Members
	r.mu.Unlock()
	if tell != nil {
		tell()
	}
}

// expelled is called when this replica knows that it was removed: by its own log, or
// by a peer's refusal.
func (r *Replica) expelled(refusal *peer.Refusal) {
	r.carrier.isolated.Store(true)
	r.mu.Lock()
	tell := r.events.Refused
	if r.removed || r.closed {
		tell = nil
	}
	r.removed = true
	r.mu.Unlock()
	if tell == nil {
		return
	}
	err := r.dir.removedError()
	if refusal != nil {
		err = fmt.Errorf("%w (%w)", err, refusal)
	}
	r.logger.Error("this replica has failed", "err", err)
	tell(err)
	if err := r.dir.noteRemoved(); err != nil {
		r.logger.Error("cannot record that this replica was removed", "err", err)
	}
}
