package members

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// This file has the operations with which a leader keeps the members of a cluster of identical instances
// (Options.Discover). Such a cluster replaces replicas without end, and so forgets the removed ones. See
// docs/design/discovery-availability.md, "Bounded state".

// RememberedIDs is the number of latest replica IDs that such a cluster remembers.
const RememberedIDs = 128

// Memberships returns the membership of every group, from linearizable reads.
func (ro *Roster) Memberships(ctx context.Context) ([]raft.Membership, error) {
	return ro.newOperation().readMemberships(ctx, mustReadAllGroups)
}

// AddUnderNewID binds a new replica ID to diskID, and adds the replica at address to every group as a non-voter.
//
// The groups may have forgotten that an ID was removed, so they cannot refuse its reuse. Instead the addition is
// conditional on memberships that were read before the ID was chosen. Their highest ID is never forgotten, so the new
// one was not a member until then. The call fails if another change comes first.
func (ro *Roster) AddUnderNewID(ctx context.Context, address string, diskID [16]byte) (id uint64, err error) {
	op := ro.newOperation()
	before, err := op.readMemberships(ctx, mustReadAllGroups)
	if err != nil {
		return 0, err
	}
	if id, err = ro.bindNextID(ctx, before, diskID, rate.NewLimiter(rate.Inf, 1)); err != nil {
		return 0, err
	}
	if err := op.announce(ctx, id, address); err != nil {
		return 0, err
	}
	return id, op.runAll(ctx, func(g *memberGroup, m raft.Membership) (_ *raft.Change, done bool, _ error) {
		if m.Member(id) == nil && m.ConfigChangeID != before[g.Index].ConfigChangeID {
			return nil, false, errors.New("the members have changed meanwhile")
		}
		op.setWaitingFor(id, "to be added")
		return &raft.Change{Kind: raft.AddMember, Replica: id}, m.Member(id) != nil, nil
	})
}

// NeverAdded returns the IDs that this replica has a record of, but that are no members and were not removed from every
// group. An interrupted AddUnderNewID leaves such a record, which every replica would dial and pass on forever.
func (ro *Roster) NeverAdded(memberships []raft.Membership) (ids []uint64) {
	members := memberIDs(memberships)
	for _, id := range slices.Sorted(maps.Keys(ro.local.Host().Observe().Addresses)) {
		isRemoved := !slices.ContainsFunc(memberships, func(m raft.Membership) bool { return !m.Removed[id] })
		if !isRemoved && !slices.Contains(members, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// RemoveNeverAdded removes an ID from every group, unless it has become a member. Each replica then deletes its record,
// as after any removal. See "An interrupted invitation" in docs/design/membership.md.
func (ro *Roster) RemoveNeverAdded(ctx context.Context, id uint64) error {
	op := ro.newOperation()
	return op.runAll(ctx, func(_ *memberGroup, m raft.Membership) (_ *raft.Change, done bool, _ error) {
		if m.Member(id) != nil {
			return nil, false, fmt.Errorf("replica %d has been added meanwhile", id)
		}
		op.setWaitingFor(id, "to be removed")
		return &raft.Change{Kind: raft.RemoveMember, Replica: id}, m.Removed[id], nil
	})
}

// Promote makes one attempt to make this replica a voter in every group. The leader requests one promotion at a time,
// because of two concurrent changes one waits for its timeout.
func (ro *Roster) Promote() error {
	done, err := ro.tryPromoteAll()
	if err == nil && !done {
		return errors.New("the cluster has no room for another voter")
	}
	return err
}

// ForgetRemoved makes the state machines forget the replicas that are no members and are not among the latest
// RememberedIDs. It makes one attempt.
func (ro *Roster) ForgetRemoved(memberships []raft.Membership) {
	members := memberIDs(memberships)
	highest := slices.Max(members)
	for _, g := range ro.groups {
		known := make(map[uint64]bool)
		g.Machine.View(func(state lockfsm.View) {
			for id := range state.DiskIDs() {
				known[id] = true
			}
			for p := range state.Registry().Processes() { // a late entry can register a replica again
				known[p.Replica] = true
			}
		})
		var commands []wire.Command
		for _, id := range slices.Sorted(maps.Keys(known)) {
			if id+RememberedIDs < highest && !slices.Contains(members, id) && len(commands) < wire.MaxCommands {
				commands = append(commands, wire.Command{Op: wire.ForgetReplica, Replica: id, Extras: &wire.Extras{}})
			}
		}
		if len(commands) > 0 {
			g.ProposeCommands(commands...)
		}
	}
}
