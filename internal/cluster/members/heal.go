package members

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A healer runs on a replica that has Options.Peers (the addresses of all intended voters) and joined with an empty
// data directory, typically after a disk was lost. It promotes the replica to voter in every Raft group and removes the
// members that the replica replaces. The joining replica makes these changes because only it knows when it has caught
// up. See docs/design/healing.md.
type healer struct {
	*Roster
	list     *peerList
	replaces []uint64 // members that had this replica's address when it was admitted

	// The following fields reflect the latest read of the membership.
	removing    map[uint64]bool // members already removed from some group; their removal is completed even if they are alive
	unlisted    []uint64        // removable voters whose addresses are not in Options.Peers
	unlistedErr error           // the operator action needed before unlisted voters can be removed, or nil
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
func (h *healer) run() {
	if h.local.Manager.Ready(h.Ctx) != nil {
		return
	}
	if h.retry(h.becomeVoter, "promotion to voter") && h.retry(h.removeReplaced, "the removal of its predecessor") {
		h.markReady()
	}
}

// markReady clears the reason for not being ready, and unblocks AwaitPromotion.
func (h *healer) markReady() {
	h.monitor.notReadyReason.Store(nil)
	close(h.promoted)
}

// retry repeats step until it succeeds, publishing each failure as the reason why the replica is not ready. It returns
// false if the node stops first. awaited names the goal of step in that reason.
func (h *healer) retry(step func() error, awaited string) bool {
	for err := step(); err != nil; err = step() {
		if h.Err() != nil {
			return false
		}
		h.monitor.SetWaitStatus(replica.WaitStatus{Reason: fmt.Sprintf("waiting for %s: %v", awaited, err)})
		h.Sleep(h.ElectionTimeout / 4)
	}
	return true
}

// refresh performs a linearizable read of every group's membership, which also shows that this replica has caught up.
// It updates h.removing.
func (h *healer) refresh() ([]raft.Membership, error) {
	all, err := h.newChange().readMemberships(h.Ctx, noRemoval)
	if err != nil {
		return nil, err
	}
	h.history.observe(all[firstGroup]) // Status reports the membership changes of this group only
	h.removing = make(map[uint64]bool)
	for _, m := range all {
		maps.Copy(h.removing, m.Removed)
	}
	return all, nil
}

// becomeVoter makes this replica a voter in every group. It changes nothing until the replica has caught up in all
// groups and each group's log has bound its replica ID to its data directory (see checkDiskBinding).
func (h *healer) becomeVoter() error {
	all, err := h.refresh()
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(all, func(m raft.Membership) bool { return !m.IsVoter(h.ReplicaID()) }) {
		return nil
	}
	if err := proc.Parallel(h.groups, (*memberGroup).checkDiskBinding); err != nil {
		return err
	}
	h.unlisted, h.unlistedErr = h.list.removableVoters(all[firstGroup])
	if err := h.newChange().runAll(h.Ctx, h.planPromotion); err != nil {
		return err
	}
	h.Log.Info("healed: this replica has caught up, and votes", "replica", h.ReplicaID(), "replaces", h.replaces)
	return nil
}

// planPromotion returns the next change that brings this replica closer to voting in g: its promotion, or first the
// removal of a lost voter. done is true once the replica is a voter.
func (h *healer) planPromotion(g *memberGroup, m raft.Membership) (_ *raft.Change, done bool, _ error) {
	id, voters, displaced := h.ReplicaID(), len(m.Voters()), h.displacedVoters(m)
	if g.Index == firstGroup {
		h.history.observe(m)
	}
	switch {
	case m.Member(id) == nil:
		return nil, false, fmt.Errorf("%w: %d", errs.ErrNotMember, id)
	case m.IsVoter(id):
		return nil, true, nil
	}
	switch promotable, err := h.canPromoteWithoutRemoval(m, displaced); {
	case err != nil:
		return nil, false, err
	case promotable:
		return &raft.Change{Kind: raft.PromoteMember, Replica: id}, false, nil
	case len(displaced) == 0 || voters > limits.MaxVoters:
		return nil, false, fmt.Errorf("the cluster has no room for another voter besides %v: "+
			"run `quorumlock members remove ID` for the voter that this replica replaces", m.Voters())
	}
	alive := h.local.Host().Alive(h.Ctx, m.IDs())
	i := slices.IndexFunc(displaced, func(id uint64) bool { return !alive[id] || h.removing[id] })
	if i < 0 {
		return nil, false, h.stillAliveError(displaced[0])
	}
	return h.planRemoval(m, displaced[i], alive)
}

// canPromoteWithoutRemoval reports whether this replica may become a voter without first removing another voter. An
// error means that it must wait.
//
// Adding a voter to an odd number of voters raises the quorum. That is allowed only if this replica replaces no voter
// (displaced is empty), Options.Peers has more addresses than there are voters, and all voters are alive. Otherwise the
// quorum would depend on this replica, either immediately or when the voter that it replaces stops.
func (h *healer) canPromoteWithoutRemoval(m raft.Membership, displaced []uint64) (bool, error) {
	voters := m.Voters()
	switch raisesQuorum := len(voters)%2 == 1; {
	case len(voters) >= limits.MaxVoters, raisesQuorum && len(displaced) > 0:
		return false, nil
	case len(displaced) > 0:
		err := h.checkZoneBalance(m, displaced[0])
		return err == nil, err
	case !raisesQuorum:
		return true, nil
	case len(voters) >= len(h.list.peers):
		return false, cmp.Or(h.unlistedErr, fmt.Errorf("replicas %v are voters, and Peers has only %d addresses", voters, len(h.list.peers)))
	}
	alive := h.local.Host().Alive(h.Ctx, voters)
	if i := slices.IndexFunc(voters, func(id uint64) bool { return !alive[id] }); i >= 0 {
		return false, fmt.Errorf("another voter would raise the quorum while replica %d is unreachable: start it, with an empty directory if its disk is lost, "+
			"or run `quorumlock members remove %[1]d`", voters[i])
	}
	return true, nil
}

// displacedVoters returns the voters that this replica may replace. The result is the first non-empty set of:
//   - the voters at this replica's address;
//   - the voters that are partially removed, or whose address is no longer in Options.Peers;
//   - the voters that share an address with another voter. This happens when a replica has moved to the address of a
//     lost replica, or when this replica removed a voter and another joining replica was promoted in its place.
func (h *healer) displacedVoters(m raft.Membership) []uint64 {
	votersAt := func(address string) []uint64 {
		return slices.DeleteFunc(membersAt([]raft.Membership{m}, address), func(id uint64) bool { return address == "" || !m.IsVoter(id) })
	}
	if own := votersAt(h.monitor.address); len(own) > 0 {
		return own
	}
	if obsolete := slices.DeleteFunc(m.Voters(), func(id uint64) bool { return !h.removing[id] && !slices.Contains(h.unlisted, id) }); len(obsolete) > 0 {
		return obsolete
	}
	return slices.DeleteFunc(m.Voters(), func(id uint64) bool { return len(votersAt(m.Member(id).Address)) < 2 })
}

// planRemoval returns the change that removes a member, or an error that says why the removal must wait. The caller
// applies the change only if the membership is still m.
func (h *healer) planRemoval(m raft.Membership, id uint64, alive map[uint64]bool) (_ *raft.Change, done bool, _ error) {
	if alive[id] && !h.removing[id] {
		return nil, false, h.stillAliveError(id)
	}
	if err := errors.Join(checkRemoveFromGroup(m, id, alive), h.checkZoneBalance(m, id)); err != nil {
		return nil, false, err
	}
	return &raft.Change{Kind: raft.RemoveMember, Replica: id}, false, nil
}

// checkZoneBalance returns an error if replacing a lost voter with this replica would make the quorum depend on this
// replica's zone (failure domain). A dead voter of this zone is counted as being elsewhere, because its replacement may
// start in any zone.
func (h *healer) checkZoneBalance(m raft.Membership, lost uint64) error {
	host, self := h.local.Host(), h.ReplicaID()
	zone, voters := host.Zone(self), m.Voters()
	if zone == "" || zone == host.Zone(lost) || m.IsVoter(self) || !m.IsVoter(lost) {
		return nil
	}
	total := max(len(voters), len(h.list.peers))
	sameZone := slices.DeleteFunc(voters, func(id uint64) bool { return host.Zone(id) != zone })
	alive := host.Alive(h.Ctx, sameZone)
	elsewhere := total - len(slices.DeleteFunc(sameZone, func(id uint64) bool { return !alive[id] }))
	if isQuorum(elsewhere, total) && !isQuorum(elsewhere-1, total) {
		return fmt.Errorf("if this replica replaced voter %d, losing zone %q would lose quorum: "+
			"start this replica in another zone, or run `quorumlock members remove %[1]d`", lost, zone)
	}
	return nil
}

// removeReplaced removes the former members at this replica's address that becomeVoter left in place: non-voters, and a
// voter if the promotion did not require its removal. A member that has reappeared at another address is kept, unless
// its removal has already started.
func (h *healer) removeReplaced() error {
	if _, err := h.refresh(); err != nil {
		return err
	}
	for _, id := range h.replaces {
		err := h.newChange().runAll(h.Ctx, func(_ *memberGroup, m raft.Membership) (_ *raft.Change, done bool, _ error) {
			at := h.local.Host().Addresses()[id]
			if moved := at != "" && !hostport.Same(at, h.monitor.address); m.Removed[id] || moved && !h.removing[id] {
				return nil, true, nil
			}
			return h.planRemoval(m, id, h.local.Host().Alive(h.Ctx, append(m.IDs(), id)))
		})
		if err != nil {
			return err
		}
	}
	return nil
}
