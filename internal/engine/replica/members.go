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
	"github.com/quorumlock/quorumlock/internal/engine/writelock"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// Membership implements raft.Engine. Like Barrier, it performs a linearizable read, and then returns the local
// configuration.
func (s *shard) Membership(ctx context.Context) (raft.Membership, error) {
	r := s.r
	if !r.beginCall() {
		return raft.Membership{}, raft.ErrClosed
	}
	defer r.endCall()
	if r.registry.isRemovedFrom(s.id) {
		return raft.Membership{}, raft.ErrRemovedFromGroup
	}
	if err := ctx.Err(); err != nil {
		return raft.Membership{}, fmt.Errorf("%w: %w", raft.ErrOutcomeUnknown, err)
	}
	// Dragonboat rounds a deadline down to ticks. Give it a later deadline, so that the caller can recognize a timeout
	// from its own ctx.
	read, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.requestTimeout(ctx))
	defer cancel()
	// The read takes the mutex of dragonboat's state machine, which is held while bindDiskIDs writes to the disk.
	var all *dragonboat.Membership
	err := r.runDetached(ctx, func() (err error) {
		if all, err = r.host.SyncGetShardMembership(read, s.id); err != nil {
			return fmt.Errorf("%w: %w", raft.ErrOutcomeUnknown, err)
		}
		// Dragonboat may apply a change before it writes the commit index, and the caller may stop a removed voter.
		if !r.transport.logStore.AwaitConfigCommits(read, s.id, r.id, all.ConfigChangeID) {
			return fmt.Errorf("%w: %w", raft.ErrOutcomeUnknown, read.Err())
		}
		return nil
	})
	if err != nil {
		return raft.Membership{}, r.closedOr(err)
	}
	m := raft.Membership{Removed: make(map[uint64]bool), Contacted: make(map[uint64]bool), ConfigChangeID: all.ConfigChangeID}
	for id := range all.Removed {
		m.Removed[id] = true
	}
	for voting, replicas := range map[bool]map[uint64]string{true: all.Nodes, false: all.NonVotings} {
		for id := range replicas {
			m.Members = append(m.Members, r.member(id, voting))
			m.Contacted[id] = id == r.id || r.registry.store.EverConnected(id)
		}
	}
	return m, nil
}

// Change implements raft.Engine. A replica is promoted only after a quorum of the voters has recorded the identity of
// its data directory, so that two copies of its directory cannot both become voters.
func (s *shard) Change(ctx context.Context, configChangeID uint64, c raft.Change) error {
	r := s.r
	if !r.beginCall() {
		return raft.ErrClosed
	}
	defer r.endCall()
	var (
		state      *dragonboat.RequestState
		err        error
		nodeHostID = hostID(r.self.Cluster, c.Replica)
	)
	switch c.Kind {
	case raft.AddMember:
		state, err = r.host.RequestAddNonVoting(s.id, c.Replica, nodeHostID, configChangeID, r.requestTimeout(ctx))
	case raft.PromoteMember: // dragonboat requires the nodeHostID that the member was added with
		if err := r.checkKnownToQuorum(ctx, c.Replica, s.Members() /* voters */); err != nil {
			return err
		}
		state, err = r.host.RequestAddReplica(s.id, c.Replica, nodeHostID, configChangeID, r.requestTimeout(ctx))
	case raft.RemoveMember:
		state, err = r.host.RequestDeleteReplica(s.id, c.Replica, configChangeID, r.requestTimeout(ctx))
	}
	if err != nil {
		return fmt.Errorf("%w: %w", raft.ErrDropped, err)
	}
	return r.awaitResult(ctx, state)
}

// checkKnownToQuorum returns nil if two conditions hold. First, replica must be this one, since only a replica itself
// knows whether its log has caught up enough for a promotion to voter. Second, a quorum of the voters must accept its
// handshake. A voter rejects the handshake with CodeWrongOrStaleDisk if it has already recorded another copy of this
// replica.
func (r *Replica) checkKnownToQuorum(ctx context.Context, replica uint64, voters map[uint64]string) error {
	if replica != r.id {
		return fmt.Errorf("%w: only replica %d itself knows whether it is up to date", raft.ErrDropped, replica)
	}
	accepted, rejections := r.handshake(ctx, slices.Collect(maps.Keys(voters)))
	for _, rejection := range rejections {
		if rejection.Code == peer.CodeWrongOrStaleDisk && rejection.By != r.id { // By is r.id if this replica rejected the voter instead
			return rejection
		}
	}
	for id := range voters {
		isUnreached := !slices.Contains(accepted, id) && len(rejections) == 0
		if isUnreached && r.peers.StillAcceptedBy(id) {
			accepted = append(accepted, id)
		}
	}
	if 2*len(accepted) <= len(voters) {
		return fmt.Errorf("%w: %d of %d voters answered", raft.ErrDropped, len(accepted), len(voters))
	}
	return nil
}

// AnnounceAddress implements raft.Host. It records the address of a replica that is being added, and gossips it.
func (r *Replica) AnnounceAddress(ctx context.Context, replica uint64, address string) error {
	if !r.beginCall() {
		return raft.ErrClosed
	}
	defer r.endCall()
	members, _ := r.registry.membersWithAddress()
	start := time.Now()
	responded, _ := r.handshake(ctx, append(members, replica)) // learn what the members know about the replica
	knownAddress, seen := r.registry.store.Address(replica), r.registry.store.EverConnected(replica)
	if replica == r.id {
		knownAddress, seen = r.self.Address, true
	}
	record := r.registry.store.AddAddress
	if seen && !hostport.Same(knownAddress, address) {
		if replica == r.id || slices.Contains(responded, replica) || r.recentlySeen(replica, start) {
			return fmt.Errorf("%w: replica %d reports the address %q, not %q: to move it, restart it with another Address",
				errs.ErrMember, replica, knownAddress, address)
		}
		record = r.registry.store.OverrideAddress
	}
	if replica == r.id {
		return nil
	}
	err := r.runDetached(ctx, func() error {
		switch err := record(ctx, replica, address, time.Now()); {
		case errors.Is(err, peer.ErrFull):
			return fmt.Errorf("%w: %w: remove other replicas first", errs.ErrMember, err)
		case errors.Is(err, writelock.ErrBusy):
			return fmt.Errorf("%w: %w", raft.ErrDropped, err)
		case err != nil:
			return fmt.Errorf("%w: %w", errs.ErrDirectory, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	// Every handshake gossips the address. A member that misses this round asks for the address if it has none (see
	// locateMembers). Otherwise it learns the address from a later handshake or from the replica itself.
	members, _ = r.registry.membersWithAddress() // the first round may have revealed more addresses
	r.handshake(ctx, append(members, replica))
	return nil
}

// Alive implements raft.Host. It reports the replicas that accept a handshake or were recently seen.
func (r *Replica) Alive(ctx context.Context, replicas []uint64) map[uint64]bool {
	alive := map[uint64]bool{r.id: true}
	if !r.beginCall() {
		return alive
	}
	defer r.endCall()
	start := time.Now()
	accepted, _ := r.handshake(ctx, replicas)
	for _, id := range replicas {
		if slices.Contains(accepted, id) || r.recentlySeen(id, start) {
			alive[id] = true
		}
	}
	return alive
}

// recentlySeen reports whether this replica, or a peer that it shook hands with, has received a message from replica no
// earlier than two election timeouts before start. The window is measured from the start of a round of handshakes,
// because the round itself may take longer than two election timeouts.
func (r *Replica) recentlySeen(replica uint64, start time.Time) bool {
	// Compute window before ago. In the other order, a process pause between the two lines would increase window but
	// not ago, and an old contact could count as recent.
	window := 2*r.electionTimeout + time.Since(start)
	ago := r.peers.SinceContact(replica)
	return ago >= 0 && ago < window
}

// member describes a replica with the given current role. The rest comes from that replica's configuration.
func (r *Replica) member(id uint64, voting bool) raft.Member {
	m := raft.Member{ID: id, Address: r.registry.displayAddress(id), Voting: voting}
	if id == r.id {
		m.Zone, m.NeverPromote, m.MaxLevel = r.self.Zone, r.self.NoVote, int(r.self.Level)
	} else {
		m.Zone, m.NeverPromote, m.MaxLevel = r.registry.store.Zone(id), !r.registry.store.WantsVote(id), int(r.peers.LastLevel(id))
	}
	return m
}

// watchMembership processes each membership change: it records removed peers and notifies them. It returns when the
// replica is closed or removed.
func (r *Replica) watchMembership() {
	var unfinished partialRemovals // replicas that were removed from some groups but not yet from all
	for {
		var reannounce <-chan time.Time
		if len(unfinished) > 0 {
			reannounce = time.After(r.electionTimeout)
		}
		select {
		case <-reannounce:
			r.announceRemovals(unfinished)
			continue
		case <-r.registry.membershipChanged:
		case <-r.closing:
			return
		}
		retry := backoff.Exponential{Min: r.tick, Max: r.electionTimeout}
		for {
			if r.registry.removedCount() == len(r.shards) {
				r.awaitLastMessages()
				r.handleOwnRemoval(nil)
				return
			}
			if removed, partial, err := r.readRemovals(); err == nil {
				unfinished = partial
				r.recordRemovals(removed)
				break
			}
			if !r.awaitTimer(context.Background(), time.After(retry.Next())) {
				return
			}
		}
	}
}

// awaitLastMessages gives a leader that has removed itself a heartbeat interval to send the commit of that removal. Of two voters,
// the other could learn it from nobody else. Dragonboat does not tell when its queue of messages is empty.
func (r *Replica) awaitLastMessages() {
	if !r.registry.removedAsLeader.Load() {
		return
	}
	r.recordOwnRemoval() // handleOwnRemoval records nothing if the replica is closed meanwhile
	_, heartbeatTicks := ticks(r.electionTimeout)
	r.awaitTimer(context.Background(), time.After(time.Duration(heartbeatTicks)*r.tick))
}

// recordRemovals permanently blocks the removed replicas, notifies them, and reports the membership change.
func (r *Replica) recordRemovals(removed map[uint64]bool) {
	newlyRemoved := make(map[uint64]string)
	for id := range removed {
		if id != r.id && !r.registry.store.Removed(id) {
			newlyRemoved[id] = r.registry.Address(id)
		}
	}
	if len(newlyRemoved) > 0 {
		if err := r.guard.observe(r.registry.store.Remove(sortedIDs(newlyRemoved)...)); err != nil {
			r.logger.Error("cannot record which replicas were removed", "err", err)
		}
		r.workers.Go(func() { r.peers.Evict(newlyRemoved) })
	}
	if r.events.OnMembershipChange != nil {
		r.events.OnMembershipChange()
	}
}

// handleOwnRemoval blocks all of this replica's Raft messages and reports its removal from the cluster. rejection is
// the peer's rejection that revealed the removal, or nil if the replica learned of it from its groups.
func (r *Replica) handleOwnRemoval(rejection *peer.Rejection) {
	r.transport.raftDisabled.Store(true)
	r.mu.Lock()
	done := r.removed || r.closed
	r.removed = true
	r.mu.Unlock()
	if done {
		return
	}
	err := r.dir.RemovedError()
	if rejection != nil {
		err = fmt.Errorf("%w (%w)", err, rejection)
	}
	r.reportFailure(err)
	r.recordOwnRemoval()
}

func (r *Replica) recordOwnRemoval() {
	if err := r.dir.MarkRemoved(); err != nil {
		r.logger.Error("cannot record that this replica was removed", "err", err)
	}
}
