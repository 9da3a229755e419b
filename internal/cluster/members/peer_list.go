package members

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
)

// A peerList reconciles the Raft membership with Options.Peers, the list of the intended voters' addresses. Every
// replica with that option runs a peerList, so completing a change never depends on the replica that started it. See
// docs/design/healing.md.
type peerList struct {
	*Roster
	peers []string
}

// reconcileLoop periodically completes removals that reached only some Raft groups, and removes unlisted voters. It
// polls because no event signals that a replica has stopped responding or has a new list. It sends no messages while
// the members match the list.
func (l *peerList) reconcileLoop() {
	for l.Sleep(l.UnreachableTimeout()) {
		// Every membership change clears removalsChecked. Set it before calling finishRemovals, so that a change
		// during that call is not missed.
		if !l.removalsChecked.Swap(true) {
			if err := l.finishRemovals(); err != nil {
				l.removalsChecked.Store(false)
				l.Log.Debug("membership change failed, will retry", "err", err)
			}
		}
		warning := ""
		if err := l.shrink(); err != nil {
			warning = err.Error()
		}
		l.monitor.peerListMismatch.Store(warning)
	}
}

// newRemoval returns a memberOperation that changes the first group last. Status reports that group's voters, and
// polling Status is the only way to wait for an automatic removal. So the voter must stay in the first group until no
// other group counts it.
func (l *peerList) newRemoval() *memberOperation {
	op := l.newOperation()
	op.order = slices.Clone(op.order)
	slices.Reverse(op.order)
	return op
}

// finishRemovals completes the removal of every member that only some groups have removed. Such a member can never
// become ready again, but learns of its removal only when all groups have removed it.
func (l *peerList) finishRemovals() error {
	all, err := l.newOperation().readMemberships(l.Ctx, mustReadAllGroups)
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

// finishRemoval removes a member from the groups that still have it. The exception is an unresponsive voter in a group
// that already has fewer voters than listed addresses. It stays until a joining replica has become a voter there, so
// that the group never lacks two of its intended voters.
func (l *peerList) finishRemoval(id uint64) error {
	op, alive := l.newRemoval(), l.local.Host().Alive(l.Ctx, []uint64{id})[id]
	return op.runAll(l.Ctx, func(g *memberGroup, m raft.Membership) (_ *raft.Change, done bool, _ error) {
		if m.IsVoter(id) {
			if !alive && len(m.Voters()) < len(l.peers) {
				return nil, false, fmt.Errorf("replica %d does not respond, and the only voters are %v", id, m.Voters())
			}
			if err := op.prepareVoterRemoval(l.Ctx, g, m, id); err != nil {
				return nil, false, err
			}
		}
		return &raft.Change{Kind: raft.RemoveMember, Replica: id}, m.Removed[id], nil
	})
}

// shrink removes unlisted voters while there are more voters than listed addresses. Its error describes the action that
// an operator still has to take.
func (l *peerList) shrink() error {
	for first := l.groups[shard.FirstGroup]; !sameAddresses(l.peers, slices.Collect(maps.Values(first.engine().Members()))); {
		m, err := first.membership(l.Ctx)
		if err != nil {
			return nil // the node has stopped or has left the group, which Status reports
		}
		unlisted, err := l.removableVoters(m)
		// Unless there is a surplus of voters, leave an unlisted voter to the replica that joins in its place. That
		// replica first checks that the exchange does not make the quorum depend on one zone (failure domain).
		if len(unlisted) == 0 || len(m.Voters()) <= len(l.peers) {
			return err
		}
		if err := l.newRemoval().remove(l.Ctx, unlisted[0]); err != nil {
			return fmt.Errorf("replica %d is not in Peers, and cannot be removed yet: %w", unlisted[0], err)
		}
	}
	return nil
}

// removableVoters returns the voters whose addresses are not listed. If they may not be removed yet, it returns an
// error that describes the required operator action.
func (l *peerList) removableVoters(m raft.Membership) ([]uint64, error) {
	vacant := slices.DeleteFunc(slices.Clone(l.peers), func(address string) bool { return len(membersAt([]raft.Membership{m}, address)) > 0 })
	if len(vacant) > 0 { // an unlisted voter may be moving there with its disk
		return nil, fmt.Errorf("no member is at %s, which Peers lists: start a replica there, or shorten the list. "+
			"If a replica is running there, its health status shows what it is waiting for. "+
			"If it belonged to another cluster, it needs an empty data directory", strings.Join(vacant, ", "))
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
	isRunning := func(id uint64) bool {
		_, answered := lists[id]
		return answered || alive[id]
	}
	errPrefix := fmt.Sprintf("replicas %v are voters, but are not in Peers", unlisted)
	for _, id := range voters {
		if id != l.ReplicaID() && isRunning(id) && !slices.Contains(unlisted, id) && !sameAddresses(l.peers, lists[id]) {
			return nil, fmt.Errorf("%s: restart the replica at %s with the same Peers and software version as this replica", errPrefix, printable.Escape(m.Member(id).Address))
		}
	}
	switch i := slices.IndexFunc(unlisted, isRunning); {
	case i < 0:
		return unlisted, nil
	case !isQuorum(len(voters)-len(unlisted), len(voters)):
		return nil, fmt.Errorf("%s, and the quorum needs them: run `quorumlock members remove %d` while that replica is still running", errPrefix, unlisted[i])
	default:
		return nil, fmt.Errorf("%s, and replica %d still runs at %s: stop it", errPrefix, unlisted[i], printable.Escape(m.Member(unlisted[i]).Address))
	}
}

func hasAddress(list []string, address string) bool {
	return slices.ContainsFunc(list, func(other string) bool { return hostport.Same(other, address) })
}

// sameAddresses reports whether list and other contain the same addresses in any order. list must have no duplicates.
func sameAddresses(list, other []string) bool {
	return len(list) == len(other) && !slices.ContainsFunc(list, func(address string) bool { return !hasAddress(other, address) })
}
