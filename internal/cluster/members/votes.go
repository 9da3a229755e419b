package members

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// tryPromoteAll tries to make this replica a voter in every group, and reports whether it now votes in all of them. It
// goes through the groups in order and stops at a failure, so only a voter of group 0 becomes a voter in the others.
func (ro *Roster) tryPromoteAll() (done bool, err error) {
	for _, g := range ro.groups {
		if done, err := g.tryPromote(); err != nil || !done {
			return false, err
		}
	}
	return true, nil
}

// tryPromote promotes this replica if the group has room for another voter, and reports whether the replica is a voter.
// The replica is known to be caught up, because the read of the membership is linearizable and so waits until this
// replica has applied the committed entries. Two concurrent promotions cannot together exceed limits.MaxVoters, because
// each change is conditional on the membership that was read.
func (g *memberGroup) tryPromote() (done bool, err error) {
	ro, id := g.roster, g.roster.ReplicaID()
	m, err := g.tryReadMembership(ro.Ctx)
	if err != nil {
		return false, err
	}
	self := m.Member(id)
	switch {
	case self == nil:
		return false, fmt.Errorf("%w: %d", errs.ErrNotMember, id)
	case self.Voting:
		return true, nil
	case len(m.Voters()) >= limits.MaxVoters:
		return false, nil
	}
	if err := g.checkDiskBinding(); err != nil {
		return false, err
	}
	if err := g.tryChange(ro.Ctx, m.ConfigChangeID, raft.Change{Kind: raft.PromoteMember, Replica: id}); err != nil {
		return false, err
	}
	if g.Index == shard.FirstGroup {
		// StepVotes is the step at which a replica becomes a voter.
		ro.logStep(id, locktype.StepVotes)
	}
	return true, nil
}

// checkDiskBinding returns an error if the group's log does not bind this replica's ID to its disk ID (the random
// identifier of its data directory). The check precedes a promotion, so any replica that counts this replica's vote has
// already applied the binding.
func (g *memberGroup) checkDiskBinding() (err error) {
	g.Machine.View(func(state lockfsm.View) {
		switch diskID, bound := state.DiskIDs()[g.roster.ReplicaID()]; {
		case !bound: // ErrDropped marks a transient failure, which the caller retries
			err = fmt.Errorf("%w: the log has not recorded the disk ID of replica %d yet", raft.ErrDropped, g.roster.ReplicaID())
		case diskID != g.roster.diskID:
			err = fmt.Errorf("%w: the log binds replica id %d to disk ID %x, but this data directory has disk ID %x",
				errs.ErrWiped, g.roster.ReplicaID(), diskID, g.roster.diskID)
		}
	})
	return err
}

// missingBindings returns the commands for the known disk bindings that the group's log lacks. A non-voter
// receives no entries until the log has its binding. Every group's log needs the binding before a promotion.
//
// The first group binds the disk IDs that its leader has seen in handshakes. The other groups copy those bindings. If
// they used their own leaders' handshakes, the groups could disagree, because two leaders may have seen different disks
// for one replica ID.
func (g *memberGroup) missingBindings() (missing []wire.Command) {
	wanted, boundInAnyGroup := g.roster.local.Host().DiskIDs() // wanted starts as the disk IDs seen in handshakes
	if g.Index > shard.FirstGroup {
		wanted = boundInAnyGroup // every binding originates in the first group
	}
	g.Machine.View(func(state lockfsm.View) {
		boundInThisGroup := state.DiskIDs()
		for id, diskID := range wanted {
			if _, ok := boundInThisGroup[id]; !ok {
				missing = append(missing, bindCommand(id, diskID))
			}
		}
	})
	return missing
}

// BindDiskIDs proposes the members' disk bindings that a group's log lacks. It runs on the leader, and puts the leader's
// own binding first. Once a replica knows any binding, it ignores each unbound peer that it does not know as a voter or
// an initial member. A joining replica that had only other bindings could therefore ignore the leader.
func (ro *Roster) BindDiskIDs(group int) {
	g := ro.groups[group]
	missing := g.missingBindings()
	if len(missing) == 0 {
		return
	}
	m, err := g.tryReadMembership(ro.Ctx)
	if err != nil {
		ro.Log.Debug("members unknown", "err", err)
		return
	}
	missing = slices.DeleteFunc(missing, func(c wire.Command) bool { return m.Member(c.Replica) == nil })
	slices.SortFunc(missing, func(a, b wire.Command) int { return cmp.Compare(a.Replica, b.Replica) })
	sortLast(missing, func(c wire.Command) bool { return c.Replica != ro.ReplicaID() })
	if len(missing) > 0 {
		g.ProposeCommands(missing...)
	}
}

func bindCommand(id uint64, diskID [16]byte) wire.Command {
	return wire.Command{Op: wire.BindDisk, Replica: id, Extras: &wire.Extras{Key: diskID}}
}
