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

// A healer gets a replica that has a list of addresses its vote, and removes the members that it replaces. Only the replica
// itself knows that it has caught up, so it makes these changes. docs/design/healing.md has the argument.
type healer struct {
	*Roster
	list     *peerList
	replaces []uint64 // who had this replica's address when it was admitted

	removing map[uint64]bool // who is out of some group, as of the last look. Its removal is finished, even if it runs
	unlisted []uint64        // the voters that the list has no place for, as of the last look
	missing  error           // the step that is missing before there are any
}

// AwaitVote waits until this replica votes in every group, if it has a list of addresses.
func (ro *Roster) AwaitVote(ctx context.Context) error {
	if ro.monitor.wait.Load() == nil {
		return nil
	}
	select {
	case <-ro.voting:
	case <-ro.Ctx.Done():
	case <-ctx.Done():
		if w := ro.monitor.wait.Load(); w != nil {
			return errs.WithContext(errors.New("quorumlock: "+w.Reason), ctx.Err())
		}
	}
	return ro.Err()
}

func (h *healer) run() {
	if h.local.Holder.Ready(h.Ctx) != nil {
		return
	}
	if h.persist(h.getVotes, "a vote") && h.persist(h.removeReplaced, "the removal of its predecessor") {
		h.noteVote()
	}
}

// noteVote makes the replica ready.
func (h *healer) noteVote() {
	h.monitor.wait.Store(nil)
	close(h.voting)
}

// persist repeats a step until it succeeds, and reports false if the node ends first.
func (h *healer) persist(step func() error, awaited string) bool {
	for err := step(); err != nil; err = step() {
		if h.Err() != nil {
			return false
		}
		h.monitor.SetWait(replica.Wait{Reason: fmt.Sprintf("waiting for %s: %v", awaited, err)})
		h.Sleep(h.ElectionTimeout / 4)
	}
	return true
}

// look reads the membership of every group through this replica's own log.
func (h *healer) look() ([]raft.Membership, error) {
	all, err := h.newChange().look(h.Ctx, 0)
	if err != nil {
		return nil, err
	}
	h.history.observe(all[0])
	h.removing = make(map[uint64]bool)
	for _, m := range all {
		maps.Copy(h.removing, m.Removed)
	}
	return all, nil
}

// getVotes changes nothing before this replica has caught up in all groups, and could take a vote in each.
func (h *healer) getVotes() error {
	all, err := h.look()
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(all, func(m raft.Membership) bool { return !m.Votes(h.ReplicaID()) }) {
		return nil
	}
	if err := proc.Parallel(h.groups, (*memberGroup).mayVote); err != nil {
		return err
	}
	h.unlisted, h.missing = h.list.removable(all[0])
	if err := h.newChange().each(h.Ctx, h.nextForVote); err != nil {
		return err
	}
	h.Log.Info("healed: this replica has caught up, and votes", "replica", h.ReplicaID(), "replaces", h.replaces)
	return nil
}

// nextForVote is the plan that takes a free vote, or frees that of a lost voter.
func (h *healer) nextForVote(g *memberGroup, m raft.Membership) (*raft.Change, bool, error) {
	id, voters, displaced := h.ReplicaID(), len(m.Voters()), h.displaced(m)
	if g.Index == 0 {
		h.history.observe(m)
	}
	switch {
	case m.Member(id) == nil:
		return nil, false, fmt.Errorf("%w: %d", errs.ErrNotMember, id)
	case m.Votes(id):
		return nil, true, nil
	}
	switch free, err := h.checkFreeVote(m, displaced); {
	case err != nil:
		return nil, false, err
	case free:
		return &raft.Change{Kind: raft.PromoteMember, Replica: id}, false, nil
	case len(displaced) == 0 || voters > limits.MaxVoters:
		return nil, false, fmt.Errorf("all votes are taken, by %v: run `quorumlock members remove ID` for the voter that this replica replaces", m.Voters())
	}
	alive := h.local.Host().Alive(h.Ctx, m.IDs())
	i := slices.IndexFunc(displaced, func(id uint64) bool { return !alive[id] || h.removing[id] })
	if i < 0 {
		return nil, false, h.stillHeard(displaced[0])
	}
	return h.removal(m, displaced[i], alive)
}

// checkFreeVote reports whether this replica may become a voter without first removing another voter. An error means
// that it must wait.
//
// Adding a voter to an odd number of voters raises the quorum. That is allowed only if no voter is displaced, the peer
// list is longer than the list of voters, and all voters are alive. Otherwise the quorum would depend on this replica,
// either immediately or when the voter that it replaces stops.
func (h *healer) checkFreeVote(m raft.Membership, displaced []uint64) (bool, error) {
	voters := m.Voters()
	switch raisesQuorum := len(voters)%2 == 1; {
	case len(voters) >= limits.MaxVoters, raisesQuorum && len(displaced) > 0:
		return false, nil
	case len(displaced) > 0:
		err := h.zoneGain(m, displaced[0])
		return err == nil, err
	case !raisesQuorum:
		return true, nil
	case len(voters) >= len(h.list.peers):
		return false, cmp.Or(h.missing, fmt.Errorf("replicas %v vote, and Peers has only %d addresses", voters, len(h.list.peers)))
	}
	alive := h.local.Host().Alive(h.Ctx, voters)
	if i := slices.IndexFunc(voters, func(id uint64) bool { return !alive[id] }); i >= 0 {
		return false, fmt.Errorf("another vote would raise the quorum while replica %d is silent: start it, with an empty directory if its disk is lost, "+
			"or run `quorumlock members remove %[1]d`", voters[i])
	}
	return true, nil
}

// displaced returns the voters whose vote this replica may take: those at its own address, or else those whose removal is half
// done or whose address has left the list, or else those that share an address with another voter. The last kind is left when a
// replica has moved to a lost one's address, or when another newcomer has taken the vote that this one freed.
func (h *healer) displaced(m raft.Membership) []uint64 {
	votersAt := func(address string) []uint64 {
		return slices.DeleteFunc(membersAt([]raft.Membership{m}, address), func(id uint64) bool { return address == "" || !m.Votes(id) })
	}
	if own := votersAt(h.monitor.address); len(own) > 0 {
		return own
	}
	if gone := slices.DeleteFunc(m.Voters(), func(id uint64) bool { return !h.removing[id] && !slices.Contains(h.unlisted, id) }); len(gone) > 0 {
		return gone
	}
	return slices.DeleteFunc(m.Voters(), func(id uint64) bool { return len(votersAt(m.Member(id).Address)) < 2 })
}

// removal returns the change that removes a member, or why that must wait. The change is conditional on m.
func (h *healer) removal(m raft.Membership, id uint64, alive map[uint64]bool) (*raft.Change, bool, error) {
	if alive[id] && !h.removing[id] {
		return nil, false, h.stillHeard(id)
	}
	if err := errors.Join(removable(m, id, alive), h.zoneGain(m, id)); err != nil {
		return nil, false, err
	}
	return &raft.Change{Kind: raft.RemoveMember, Replica: id}, false, nil
}

// zoneGain refuses to give this replica another's vote if the loss of this replica's zone would then lose quorum. Only the
// zone's live voters count, since the successor of another lost one may start anywhere.
func (h *healer) zoneGain(m raft.Membership, lost uint64) error {
	host, self := h.local.Host(), h.ReplicaID()
	zone, voters := host.Zone(self), m.Voters()
	if zone == "" || zone == host.Zone(lost) || m.Votes(self) || !m.Votes(lost) {
		return nil
	}
	all := max(len(voters), len(h.list.peers))
	neighbours := slices.DeleteFunc(voters, func(id uint64) bool { return host.Zone(id) != zone })
	alive := host.Alive(h.Ctx, neighbours)
	elsewhere := all - len(slices.DeleteFunc(neighbours, func(id uint64) bool { return !alive[id] }))
	if isQuorum(elsewhere, all) && !isQuorum(elsewhere-1, all) {
		return fmt.Errorf("with the vote of replica %d, losing zone %q would lose quorum: start this replica in another zone, "+
			"or run `quorumlock members remove %[1]d`", lost, zone)
	}
	return nil
}

// removeReplaced removes the former members at this replica's address that getVotes has left: those without a vote, and a voter
// if another vote was free. One that has turned up at another address stays, unless its removal has begun.
func (h *healer) removeReplaced() error {
	if _, err := h.look(); err != nil {
		return err
	}
	for _, id := range h.replaces {
		err := h.newChange().each(h.Ctx, func(_ *memberGroup, m raft.Membership) (*raft.Change, bool, error) {
			at := h.local.Host().Places()[id]
			if moved := at != "" && !hostport.Same(at, h.monitor.address); m.Removed[id] || moved && !h.removing[id] {
				return nil, true, nil
			}
			return h.removal(m, id, h.local.Host().Alive(h.Ctx, append(m.IDs(), id)))
		})
		if err != nil {
			return err
		}
	}
	return nil
}
