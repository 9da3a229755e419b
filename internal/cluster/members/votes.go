package members

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// takeVotes reports whether this replica votes in all groups. Who votes in the first one
// is who votes in the others.
func (ro *Roster) takeVotes() (done bool, err error) {
	for _, g := range ro.groups {
		if done, err := g.takeVote(); err != nil || !done {
			return false, err
		}
	}
	return true, nil
}

// takeVote reports whether this replica has a vote in the group, and tries to get one if
// there is one to be had. It is up to date: it has just read the membership through its
// own log. Two that try at once cannot both have the last vote, as each change is
// conditional.
func (g *memberGroup) takeVote() (done bool, err error) {
	ro, id := g.roster, g.roster.ReplicaID()
	m, err := g.tryMembership(ro.Ctx)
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
	if err := g.mayVote(); err != nil {
		return false, err
	}
	if err := g.tryChange(ro.Ctx, m.Last, raft.Change{Kind: raft.PromoteMember, Replica: id}); err != nil {
		return false, err
	}
	if g.Index == 0 {
		ro.Log.Info("membership change", "replica", id, "step", string(locktype.StepVotes))
	}
	return true, nil
}

// mayVote returns an error unless the group's log names the storage of this replica, or is of a
// level at which it names none. Whoever counts the vote has applied that entry before.
func (g *memberGroup) mayVote() (err error) {
	g.Machine.View(func(state lockfsm.View) {
		switch storage, paired := state.Storages()[g.roster.ReplicaID()]; {
		case state.Level() < PairLevel:
		case !paired:
			err = fmt.Errorf("%w: the log does not name the storage of replica %d yet", raft.ErrDropped, g.roster.ReplicaID())
		case storage != g.roster.storage:
			err = fmt.Errorf("%w: by the log replica id %d belongs to storage %x, and this is storage %x",
				errs.ErrWiped, g.roster.ReplicaID(), storage, g.roster.storage)
		}
	})
	return err
}

// PairLevel is the feature level from which the log says to which storage a replica id belongs.
const PairLevel = 4

// unpaired returns the pairs that the group's log could have, and has not: a member without a vote
// receives nothing before the log says to which storage its id belongs. The first group
// decides, by whom its leader has met, and the others follow it: the log of each must have the
// pair before it gives the vote, and two leaders may have met two storages.
func (g *memberGroup) unpaired() (missing []wire.Paired) {
	seen, paired := g.roster.local.Host().Storages()
	if g.Index > 0 {
		seen = paired
	}
	g.Machine.View(func(state lockfsm.View) {
		if state.Level() < PairLevel {
			return
		}
		named := state.Storages()
		for id, storage := range seen {
			if _, ok := named[id]; !ok {
				missing = append(missing, wire.Paired{Replica: id, Storage: storage})
			}
		}
	})
	return missing
}

// PairStorages is pair for a group that this replica leads. It may wait for the disk.
func (ro *Roster) PairStorages(group int) { ro.groups[group].pair() }

// pair proposes the pairs of members that the log has not. This replica comes first: who joins listens
// to nobody whom it does not know by a pair.
func (g *memberGroup) pair() {
	ro, missing := g.roster, g.unpaired()
	if len(missing) == 0 {
		return
	}
	m, err := g.tryMembership(ro.Ctx)
	if err != nil {
		ro.Log.Debug("members unknown", "err", err)
		return
	}
	missing = slices.DeleteFunc(missing, func(p wire.Paired) bool { return m.Member(p.Replica) == nil })
	own := func(p wire.Paired) int {
		if p.Replica == ro.ReplicaID() {
			return 0
		}
		return 1
	}
	slices.SortFunc(missing, func(a, b wire.Paired) int { return cmp.Or(own(a)-own(b), cmp.Compare(a.Replica, b.Replica)) })
	var e wire.Entry
	for _, p := range missing {
		e.Commands = append(e.Commands, wire.Command{Op: wire.Pair, Replica: p.Replica, More: &wire.More{Storage: p.Storage}})
	}
	if len(e.Commands) > 0 {
		g.ProposeOnce(1, e)
	}
}
