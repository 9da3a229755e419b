package members

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// A peerList makes the members follow Options.Peers. Every replica with a list runs one, so no change depends on the replica
// that began it. docs/design/healing.md has the argument.
type peerList struct {
	*Roster
	peers []string
}

// reconcileLoop polls, since neither a silence nor another replica's new list makes an event. It sends nothing while the
// members match the list.
func (l *peerList) reconcileLoop() {
	if l.local.Holder.Ready(l.Ctx) != nil {
		return
	}
	for l.Sleep(l.LossTimeout()) {
		if !l.reconciled.Swap(true) {
			if err := l.finishRemovals(); err != nil {
				l.reconciled.Store(false)
				l.Log.Debug("membership change failed, will retry", "err", err)
			}
		}
		risk := ""
		if err := l.shrink(); err != nil {
			risk = err.Error()
		}
		l.monitor.listRisk.Store(risk)
	}
}

// newRemoval returns a change that reaches the first group last. Status shows that group, and nobody waits for this change
// otherwise, so it must not report fewer voters while another group still counts a stopped one.
func (l *peerList) newRemoval() *memberChange {
	c := l.newChange()
	c.order = slices.Clone(c.order)
	slices.Reverse(c.order)
	return c
}

// finishRemovals removes each member that is out of some group from the others. It can never be ready again, and learns that
// only once it is out of all.
func (l *peerList) finishRemovals() error {
	all, err := l.newChange().look(l.Ctx, 0)
	if err != nil {
		return err
	}
	for _, id := range memberIDs(all) {
		if slices.ContainsFunc(all, func(m raft.Membership) bool { return m.Removed[id] }) {
			err = errors.Join(err, l.finishRemoval(id))
		}
	}
	return err
}

// finishRemoval leaves a silent voter in a group that already lacks another, so that two removals do not add up.
func (l *peerList) finishRemoval(id uint64) error {
	c, alive := l.newRemoval(), l.local.Host().Alive(l.Ctx, []uint64{id})[id]
	return c.each(l.Ctx, func(g *memberGroup, m raft.Membership) (*raft.Change, bool, error) {
		if m.Votes(id) {
			if !alive && len(m.Voters()) < len(l.peers) {
				return nil, false, fmt.Errorf("replica %d is silent, and only %v vote", id, m.Voters())
			}
			if err := c.spare(l.Ctx, g, m, id); err != nil {
				return nil, false, err
			}
		}
		return &raft.Change{Kind: raft.RemoveMember, Replica: id}, m.Removed[id], nil
	})
}

// shrink removes unlisted voters while more vote than are listed. Its error names the step that an operator has yet to take.
func (l *peerList) shrink() error {
	for first := l.groups[0]; !sameAddresses(l.peers, slices.Collect(maps.Values(first.engine().Members()))); {
		m, err := first.membership(l.Ctx)
		if err != nil {
			return nil // the node has ended or has left the group, which Status says
		}
		unlisted, err := l.removable(m)
		if len(unlisted) == 0 || len(m.Voters()) <= len(l.peers) { // a successor checks the zones before it takes such a vote
			return err
		}
		if err := l.newRemoval().remove(l.Ctx, unlisted[0]); err != nil {
			return fmt.Errorf("replica %d is not in Peers, and cannot be removed yet: %w", unlisted[0], err)
		}
	}
	return nil
}

// removable returns the voters whose addresses are not listed, or which step is missing before they may be removed.
func (l *peerList) removable(m raft.Membership) ([]uint64, error) {
	vacant := slices.DeleteFunc(slices.Clone(l.peers), func(address string) bool { return len(membersAt([]raft.Membership{m}, address)) > 0 })
	if len(vacant) > 0 { // an unlisted voter may be moving there with its disk
		return nil, fmt.Errorf("no member is at %s, which Peers lists: start a replica there, or shorten the list. If one runs, its health says "+
			"what it waits for. One of another cluster needs an empty directory", strings.Join(vacant, ", "))
	}
	voters := m.Voters()
	unlisted := slices.DeleteFunc(m.Voters(), func(id uint64) bool {
		address := m.Member(id).Address
		return address == "" || hasAddress(l.peers, address)
	})
	if len(unlisted) == 0 {
		return nil, nil
	}
	alive, lists := l.local.Host().Alive(l.Ctx, voters), l.local.Host().PeerLists(l.Ctx)
	runs := func(id uint64) bool {
		_, answered := lists[id]
		return answered || alive[id]
	}
	surplus := fmt.Sprintf("replicas %v vote, but are not in Peers", unlisted)
	for _, id := range voters {
		if id != l.ReplicaID() && runs(id) && !slices.Contains(unlisted, id) && !sameAddresses(l.peers, lists[id]) {
			return nil, fmt.Errorf("%s: restart the replica at %s with the same list and version", surplus, peer.Printable(m.Member(id).Address))
		}
	}
	switch i := slices.IndexFunc(unlisted, runs); {
	case i < 0:
		return unlisted, nil
	case !isQuorum(len(voters)-len(unlisted), len(voters)):
		return nil, fmt.Errorf("%s, and the quorum needs them: run `quorumlock members remove %d` while it runs", surplus, unlisted[i])
	default:
		return nil, fmt.Errorf("%s, and replica %d still runs at %s: stop it", surplus, unlisted[i], peer.Printable(m.Member(unlisted[i]).Address))
	}
}

func hasAddress(list []string, address string) bool {
	return slices.ContainsFunc(list, func(other string) bool { return hostport.Same(other, address) })
}

// sameAddresses reports whether other has the addresses of list, which has none twice, in any order.
func sameAddresses(list, other []string) bool {
	return len(list) == len(other) && !slices.ContainsFunc(list, func(address string) bool { return !hasAddress(other, address) })
}
