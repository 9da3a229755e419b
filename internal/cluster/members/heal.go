package members

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
)

// A selfPromoter runs on a replica that has Options.Peers (the addresses of all intended voters) and joined with an
// empty data directory, typically to heal the cluster after a disk was lost. It promotes the replica to voter in every
// Raft group and removes the members that the replica replaces. The joining replica makes these changes because only it
// knows when it has caught up. See docs/design/healing.md.
type selfPromoter struct {
	*Roster
	list     *peerList
	replaces []uint64 // members that had this replica's address when it was admitted

	// The following fields reflect the latest read of the membership.
	removedFromAnyGroup map[uint64]bool // the other groups must remove these members too, even if they are alive
	unlisted            []uint64        // removable voters whose addresses are not in Options.Peers
	unlistedErr         error           // the operator action needed before unlisted voters can be removed, or nil
}

// AwaitPromotion waits until this replica is a voter in every group and has removed the members that it replaces.
// Without Options.Peers it returns immediately.
func (ro *Roster) AwaitPromotion(ctx context.Context) error {
	if ro.monitor.notReadyReason.Load() == nil {
		return nil
	}
	select {
	case <-ro.promoted:
	case <-ro.Ctx.Done():
	case <-ctx.Done():
		if w := ro.monitor.notReadyReason.Load(); w != nil {
			return errs.WithContext(errors.New("quorumlock: "+w.Reason), ctx.Err())
		}
	}
	return ro.Err()
}

// run promotes this replica, removes the members that it replaces, and then marks it ready.
func (sp *selfPromoter) run() {
	if sp.retry(sp.becomeVoter, "promotion to voter") && sp.retry(sp.removeReplaced, "the removal of its predecessor") {
		sp.markReady()
	}
}

// markReady clears the reason for not being ready, and unblocks AwaitPromotion.
func (sp *selfPromoter) markReady() {
	sp.monitor.notReadyReason.Store(nil)
	close(sp.promoted)
}

// retry repeats step until it succeeds, publishing each failure as the reason why the replica is not ready. It returns
// false if the node stops first. awaited names the goal of step in that reason.
func (sp *selfPromoter) retry(step func() error, awaited string) bool {
	for err := step(); err != nil; err = step() {
		if sp.Err() != nil {
			return false
		}
		sp.monitor.SetWaitStatus(raft.Wait{Reason: fmt.Sprintf("waiting for %s: %v", awaited, err)})
		sp.Sleep(sp.ElectionTimeout / 4)
	}
	return true
}

// refresh performs a linearizable read of every group's membership, which also shows that this replica has caught up.
// It updates sp.removedFromAnyGroup.
func (sp *selfPromoter) refresh() ([]raft.Membership, error) {
	all, err := sp.newOperation().readMemberships(sp.Ctx, mustReadAllGroups)
	if err != nil {
		return nil, err
	}
	sp.history.observe(all[shard.FirstGroup]) // Status reports the membership changes of this group only
	sp.removedFromAnyGroup = make(map[uint64]bool)
	for _, m := range all {
		maps.Copy(sp.removedFromAnyGroup, m.Removed)
	}
	return all, nil
}

// becomeVoter makes this replica a voter in every group. It changes nothing until the replica has caught up in all
// groups and each group's log has bound its replica ID to its data directory (see checkDiskBinding).
func (sp *selfPromoter) becomeVoter() error {
	all, err := sp.refresh()
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(all, func(m raft.Membership) bool { return !m.IsVoter(sp.ReplicaID()) }) {
		return nil
	}
	if err := proc.Parallel(sp.groups, (*memberGroup).checkDiskBinding); err != nil {
		return err
	}
	sp.unlisted, sp.unlistedErr = sp.list.removableVoters(all[shard.FirstGroup])
	if err := sp.newOperation().runAll(sp.Ctx, sp.planPromotion); err != nil {
		return err
	}
	sp.Log.Info("healed: this replica has caught up, and votes", "replica", sp.ReplicaID(), "replaces", sp.replaces)
	return nil
}

// planPromotion returns the next change that brings this replica closer to voting in g: its promotion, or first the
// removal of a lost voter. done is true once the replica is a voter.
func (sp *selfPromoter) planPromotion(g *memberGroup, m raft.Membership) (_ *raft.Change, done bool, _ error) {
	id, voters, displaced := sp.ReplicaID(), len(m.Voters()), sp.displacedVoters(m)
	if g.Index == shard.FirstGroup {
		sp.history.observe(m)
	}
	switch {
	case m.Member(id) == nil:
		return nil, false, fmt.Errorf("%w: %d", errs.ErrNotMember, id)
	case m.IsVoter(id):
		return nil, true, nil
	}
	switch promotable, err := sp.canPromoteWithoutRemoval(m, displaced); {
	case err != nil:
		return nil, false, err
	case promotable:
		return &raft.Change{Kind: raft.PromoteMember, Replica: id}, false, nil
	case len(displaced) == 0 || voters > limits.MaxVoters:
		return nil, false, fmt.Errorf("the cluster has no room for another voter besides %v: "+
			"run `quorumlock members remove ID` for the voter that this replica replaces", m.Voters())
	}
	alive := sp.local.Host().Alive(sp.Ctx, m.IDs())
	i := slices.IndexFunc(displaced, func(id uint64) bool { return !alive[id] || sp.removedFromAnyGroup[id] })
	if i < 0 {
		return nil, false, sp.stillAliveError(displaced[0])
	}
	return sp.planRemoval(m, displaced[i], alive)
}

// canPromoteWithoutRemoval reports whether this replica may become a voter without first removing another voter. An
// error means that it must wait.
//
// Adding a voter to an odd number of voters raises the quorum. That is allowed only if all of these conditions hold:
//   - This replica replaces no voter (displaced is empty). Otherwise the quorum would rise, but the number of live
//     voters would not once the replaced voter has stopped. The group would then tolerate fewer failures.
//   - Options.Peers has more addresses than there are voters, so the cluster is meant to have another voter.
//   - All voters are alive. Otherwise the higher quorum could require every live voter, including this new one.
func (sp *selfPromoter) canPromoteWithoutRemoval(m raft.Membership, displaced []uint64) (bool, error) {
	voters := m.Voters()
	switch raisesQuorum := len(voters)%2 == 1; {
	case len(voters) >= limits.MaxVoters, raisesQuorum && len(displaced) > 0:
		return false, nil
	case len(displaced) > 0:
		err := sp.checkZoneBalance(m, displaced[0])
		return err == nil, err
	case !raisesQuorum:
		return true, nil
	case len(voters) >= len(sp.list.peers):
		return false, cmp.Or(sp.unlistedErr, fmt.Errorf("replicas %v are voters, and Peers has only %d addresses", voters, len(sp.list.peers)))
	}
	alive := sp.local.Host().Alive(sp.Ctx, voters)
	if i := slices.IndexFunc(voters, func(id uint64) bool { return !alive[id] }); i >= 0 {
		return false, fmt.Errorf("another voter would raise the quorum while replica %d is unreachable: start it, with an empty directory if its disk is lost, "+
			"or run `quorumlock members remove %[1]d`", voters[i])
	}
	return true, nil
}

// displacedVoters returns the voters that this replica may replace. The result is the first non-empty set of:
//   - the voters at this replica's address;
//   - the voters that another group has removed, or whose address is no longer in Options.Peers;
//   - the voters that share an address with another voter. This happens when a replica has moved to the address of a
//     lost replica. It also happens when another joining replica, J, takes a vacancy that this replica created. J then
//     need not remove the voter that it replaces, so both are voters at J's address.
func (sp *selfPromoter) displacedVoters(m raft.Membership) []uint64 {
	votersAt := func(address string) []uint64 {
		return slices.DeleteFunc(membersAt([]raft.Membership{m}, address), func(id uint64) bool { return address == "" || !m.IsVoter(id) })
	}
	if own := votersAt(sp.monitor.address); len(own) > 0 {
		return own
	}
	if obsolete := slices.DeleteFunc(m.Voters(), func(id uint64) bool { return !sp.removedFromAnyGroup[id] && !slices.Contains(sp.unlisted, id) }); len(obsolete) > 0 {
		return obsolete
	}
	return slices.DeleteFunc(m.Voters(), func(id uint64) bool { return len(votersAt(m.Member(id).Address)) < 2 })
}

// planRemoval returns the change that removes a member, or an error that says why the removal must wait. The caller
// applies the change only if the membership is still m.
func (sp *selfPromoter) planRemoval(m raft.Membership, id uint64, alive map[uint64]bool) (_ *raft.Change, done bool, _ error) {
	if alive[id] && !sp.removedFromAnyGroup[id] {
		return nil, false, sp.stillAliveError(id)
	}
	if err := errors.Join(checkRemoveFromGroup(m, id, alive), sp.checkZoneBalance(m, id)); err != nil {
		return nil, false, err
	}
	return &raft.Change{Kind: raft.RemoveMember, Replica: id}, false, nil
}

// checkZoneBalance returns an error if replacing a lost voter with this replica would make the quorum depend on this
// replica's zone (failure domain). Taking the lost voter's place moves one vote into this zone. Any other voter of this
// zone that is unreachable counts as being outside the zone, because its replacement may start in any zone.
func (sp *selfPromoter) checkZoneBalance(m raft.Membership, lost uint64) error {
	zones, self := sp.local.Observation().Zones, sp.ReplicaID()
	zone, voters := zones[self], m.Voters()
	if zone == "" || zone == zones[lost] || m.IsVoter(self) || !m.IsVoter(lost) {
		return nil
	}
	total := max(len(voters), len(sp.list.peers))
	sameZone := slices.DeleteFunc(voters, func(id uint64) bool { return zones[id] != zone })
	alive := sp.local.Host().Alive(sp.Ctx, sameZone)
	outsideBefore := total - len(slices.DeleteFunc(sameZone, func(id uint64) bool { return !alive[id] }))
	outsideAfter := outsideBefore - 1
	if isQuorum(outsideBefore, total) && !isQuorum(outsideAfter, total) {
		return fmt.Errorf("if this replica replaced voter %d, losing zone %q would lose quorum: "+
			"start this replica in another zone, or run `quorumlock members remove %[1]d`", lost, zone)
	}
	return nil
}

// removeReplaced removes the former members at this replica's address that becomeVoter left in place: non-voters, and a
// voter if the promotion did not require its removal. A member that has reappeared at another address is kept, unless
// its removal has already started.
func (sp *selfPromoter) removeReplaced() error {
	if _, err := sp.refresh(); err != nil {
		return err
	}
	for _, id := range sp.replaces {
		err := sp.newOperation().runAll(sp.Ctx, func(_ *memberGroup, m raft.Membership) (_ *raft.Change, done bool, _ error) {
			at := sp.local.Observation().Addresses[id]
			if moved := at != "" && !hostport.Same(at, sp.monitor.address); m.Removed[id] || moved && !sp.removedFromAnyGroup[id] {
				return nil, true, nil
			}
			return sp.planRemoval(m, id, sp.local.Host().Alive(sp.Ctx, append(m.IDs(), id)))
		})
		if err != nil {
			return err
		}
	}
	return nil
}
