package members

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// Check validates the ID and the address of a new replica.
func Check(id uint64, address string) error {
	err := check.Collect(func(fault func(string, ...any)) {
		if id == 0 || id >= sessions.FirstClient { // IDs from 2^32 on belong to clients
			fault("id %d: must be a positive number below 2^32 that was never used", id)
		}
		hostport.Check(fault, "address", address)
	})
	if err != nil {
		return fmt.Errorf("%w: %w", errs.ErrMember, err)
	}
	return nil
}

// AddReplica adds a replica to every group as a non-voter. The arguments must have passed Check.
func (ro *Roster) AddReplica(ctx context.Context, id uint64, address string) error {
	return ro.newOperation().add(ctx, id, address)
}

// RemoveReplica removes a replica from every group. Its ID can never be used again.
func (ro *Roster) RemoveReplica(ctx context.Context, id uint64) error {
	op := ro.newOperation()
	err := op.checkRemove(ctx, id)
	if err == nil {
		err = op.remove(ctx, id)
	}
	if id == ro.ReplicaID() && errors.Is(err, errs.ErrRemoved) {
		return nil // ErrRemoved is how a replica learns that its own removal succeeded
	}
	return err
}

// ReplaceReplica removes a dead replica, adds a new one, and waits until the new replica is a voter. The arguments must
// have passed Check.
func (ro *Roster) ReplaceReplica(ctx context.Context, r locktype.Replacement) error {
	op := ro.newOperation()
	op.onStep = r.OnStep
	if err := op.checkReplace(ctx, r.Dead, r.ID, r.Address); err != nil {
		return err
	}
	if err := op.checkRemove(ctx, r.Dead); err != nil {
		return err
	}
	if err := op.announce(ctx, r.ID, r.Address); err != nil { // may fail, so it precedes all changes
		return err
	}
	if err := op.remove(ctx, r.Dead); err != nil {
		return err
	}
	if err := op.add(ctx, r.ID, r.Address); err != nil {
		return err
	}
	return op.awaitPromotion(ctx, r.ID)
}

// A memberOperation holds the state of one operation that reads or changes the membership of every Raft group.
//
// The preconditions are checked in all groups before the first group is changed, so a rejected operation never leaves a
// replica in only some of the groups. Each group is checked again just before it is changed (see run).
type memberOperation struct {
	roster         *Roster
	order          []*memberGroup           // the groups, in the order in which they are changed
	onStep         func(locktype.Step)      // progress callback; may be nil
	lastStep       map[uint64]locktype.Step // the last step reported for each replica
	announced      bool                     // the new replica's address has been sent to the members
	idAutoAssigned bool                     // Roster.Admit chose the new replica's ID, not the operator
	replaces       []uint64                 // members whose address the new replica may reuse
	waitingFor     string                   // what the operation is waiting for, for error messages
}

func (ro *Roster) newOperation() *memberOperation {
	return &memberOperation{roster: ro, order: ro.groups, lastStep: make(map[uint64]locktype.Step)}
}

// A planner inspects a group's membership and returns the next change toward a goal. It sets done once the goal is
// reached, and returns an error if the goal cannot be reached. A planner that returns only zero values is called again
// after a delay.
type planner func(g *memberGroup, m raft.Membership) (next *raft.Change, done bool, err error)

// runAll runs a planner in every group, one group at a time.
func (op *memberOperation) runAll(ctx context.Context, p planner) error {
	for _, g := range op.order {
		if err := op.run(ctx, g, p); err != nil {
			return err
		}
	}
	return nil
}

// membership reads a group's membership. If ctx is done, the error says what the operation was waiting for.
func (op *memberOperation) membership(ctx context.Context, g *memberGroup) (raft.Membership, error) {
	m, err := g.membership(ctx)
	if err != nil && op.waitingFor != "" && ctx.Err() != nil {
		err = fmt.Errorf("%w: waiting for %s: %w", errs.ErrUnfinished, op.waitingFor, err)
	}
	return m, err
}

// mustReadAllGroups makes readMemberships fail if this replica has left any group. It matches no replica ID.
const mustReadAllGroups = 0

// readMemberships returns the membership of every group. mayHaveLeft is a replica that is being removed, or
// mustReadAllGroups. A replica cannot read a group that it has left. If mayHaveLeft is this replica, that is not an
// error, and the result for such a group records only the removal.
func (op *memberOperation) readMemberships(ctx context.Context, mayHaveLeft uint64) ([]raft.Membership, error) {
	all := make([]raft.Membership, len(op.roster.groups))
	err := proc.Parallel(op.roster.groups, func(g *memberGroup) (err error) {
		all[g.Index], err = op.membership(ctx, g)
		if mayHaveLeft == op.roster.ReplicaID() && errors.Is(err, raft.ErrRemovedFromGroup) {
			all[g.Index], err = raft.Membership{Removed: map[uint64]bool{mayHaveLeft: true}}, nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// checkAdd returns an error if the replica cannot be added to every group.
func (op *memberOperation) checkAdd(ctx context.Context, id uint64, address string) error {
	all, err := op.readMemberships(ctx, mustReadAllGroups)
	if err != nil {
		return err
	}
	for _, m := range all {
		if err := checkAddToGroup(m, id, address, op.replaces...); err != nil {
			return err
		}
	}
	return op.checkCanBindDiskID(all[shard.FirstGroup], id)
}

// checkCanBindDiskID returns an error if the new replica cannot get an entry in the replicated table that binds each
// replica ID to a disk ID (the random ID of a data directory). That happens if its replica ID is already in the table,
// or if the table is full. Such a replica would never become ready. first is the membership of the first group.
func (op *memberOperation) checkCanBindDiskID(first raft.Membership, id uint64) error {
	if op.idAutoAssigned || first.Member(id) != nil {
		return nil
	}
	bindings := op.roster.bindings()
	if _, bound := bindings[id]; bound {
		return fmt.Errorf("%w: %d was already assigned to a replica that joined with an empty data directory", errs.ErrUsedReplica, id)
	}
	if len(bindings) >= wire.MaxDiskBindings {
		return errIDsExhausted
	}
	return nil
}

// checkAddToGroup returns an error if the replica cannot be added to m once the replaced members are removed.
func checkAddToGroup(m raft.Membership, id uint64, address string, replaced ...uint64) error {
	if m.Removed[id] {
		return fmt.Errorf("%w: %d was removed, and an id is never used twice", errs.ErrUsedReplica, id)
	}
	for _, other := range m.Members {
		if other.ID != id && hostport.Same(other.Address, address) && !slices.Contains(replaced, other.ID) {
			return fmt.Errorf("%w: %q is the address of replica %d: each replica needs its own. If that one is dead, replace it: `%s`",
				errs.ErrMember, address, other.ID, errs.ReplaceCommand(other.ID, id, address))
		}
	}
	return nil
}

// checkReplace returns an error if the dead replica cannot be replaced by the new one.
func (op *memberOperation) checkReplace(ctx context.Context, dead, id uint64, address string) error {
	all, err := op.readMemberships(ctx, mustReadAllGroups)
	if err != nil {
		return err
	}
	member := false
	for _, m := range all {
		if err := checkAddToGroup(m, id, address, dead); err != nil {
			return err
		}
		if m.Member(dead) != nil && m.IsVoter(id) {
			return fmt.Errorf("%w: %d is already a voter: the new replica needs an id that was never used", errs.ErrMember, id)
		}
		member = member || m.Member(dead) != nil
	}
	if err := op.checkCanBindDiskID(all[shard.FirstGroup], id); err != nil {
		return err
	}
	if member && op.probeMembers(ctx, all)[dead] {
		return fmt.Errorf("%w: replica %d was in contact within the last %v: if it has just stopped, retry once that time has passed; "+
			"if it is healthy, add replica %d first, and remove replica %d when the new one is ready",
			errs.ErrReplicaAlive, dead, 2*op.roster.ElectionTimeout, id, dead)
	}
	return nil // the removal checks the remaining conditions
}

// checkRemove returns an error if the replica cannot be removed from every group.
func (op *memberOperation) checkRemove(ctx context.Context, id uint64) error {
	all, err := op.readMemberships(ctx, id)
	if err != nil {
		return err
	}
	known := func(m raft.Membership) bool { return m.Removed[id] || m.Member(id) != nil }
	if !slices.ContainsFunc(all, known) {
		return fmt.Errorf("%w: %d; the members are %v", errs.ErrNotMember, id, all[shard.FirstGroup].IDs())
	}
	voters := idsWhere(all, func(m raft.Member) bool { return m.Voting })
	if !slices.Contains(voters, id) {
		return nil
	}
	alive := op.roster.local.Host().Alive(ctx, voters) // a dead non-voter would only cost a timeout
	for _, m := range all {
		if err := checkRemoveFromGroup(m, id, alive); err != nil {
			return err
		}
	}
	return nil
}

// checkRemoveFromGroup returns an error if removing the replica from m would leave no voter, or no live quorum.
func checkRemoveFromGroup(m raft.Membership, id uint64, alive map[uint64]bool) error {
	rest, up := otherVoters(m, id, alive)
	switch {
	case !m.IsVoter(id):
		return nil
	case len(rest) == 0:
		return fmt.Errorf("%w: %d; no other member of %v is a voter: add replicas first, and wait until they are voters",
			errs.ErrLastVoter, id, m.IDs())
	case !isQuorum(len(up), len(rest)): // ErrMajority means that the change would lose the quorum
		return fmt.Errorf("%w: without replica %d, only %v of the voters %v could be reached", errs.ErrMajority, id, up, rest)
	}
	return nil
}

// otherVoters returns the voters other than id, and the subset of them that is alive.
func otherVoters(m raft.Membership, id uint64, alive map[uint64]bool) (rest, up []uint64) {
	rest = slices.DeleteFunc(m.Voters(), func(v uint64) bool { return v == id })
	up = slices.DeleteFunc(slices.Clone(rest), func(v uint64) bool { return !alive[v] })
	return rest, up
}

// probeMembers probes the members of all groups concurrently, and returns the set of those that are alive.
func (op *memberOperation) probeMembers(ctx context.Context, all []raft.Membership) map[uint64]bool {
	return op.roster.local.Host().Alive(ctx, memberIDs(all))
}

// memberIDs returns the sorted IDs of the replicas that are a member of any group.
func memberIDs(all []raft.Membership) []uint64 {
	return idsWhere(all, func(raft.Member) bool { return true })
}

// idsWhere returns the sorted IDs of the members that match in any group.
func idsWhere(all []raft.Membership, match func(raft.Member) bool) (ids []uint64) {
	for _, m := range all {
		for _, member := range m.Members {
			if match(member) {
				ids = append(ids, member.ID)
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// run reads the group's membership and applies the change that the planner returns, repeatedly, until the planner is
// done. Each change is conditional on the membership that the planner saw.
func (op *memberOperation) run(ctx context.Context, g *memberGroup, p planner) error {
	ro := op.roster
	for retry := backoff.Default(); ; {
		m, err := op.membership(ctx, g)
		if err != nil {
			return err
		}
		next, done, err := p(g, m)
		if err != nil || done {
			return err
		}
		if next != nil {
			if err = g.tryChange(ctx, m.ConfigChangeID, *next); err == nil {
				retry.Reset()
				continue
			}
			ro.Log.Debug("membership change failed, will retry", "replica", next.Replica, "err", err)
		}
		ro.Sleep(retry.Next(), ctx.Done())
		if ctx.Err() != nil {
			return errs.WithContext(fmt.Errorf("%w: waiting for %s", errs.ErrUnfinished, op.waitingFor), ctx.Err())
		}
	}
}

// reportStep logs a step and passes it to onStep, unless it repeats the previous step of that replica.
func (op *memberOperation) reportStep(replica uint64, step locktype.Step) {
	if op.lastStep[replica] == step {
		return
	}
	op.lastStep[replica] = step
	op.roster.logStep(replica, step)
	if op.onStep != nil {
		op.onStep(step)
	}
}

// logStep logs a step of a change that this replica makes. With Peers the history reports the result, and with Discover
// the leader does.
func (ro *Roster) logStep(replica uint64, step locktype.Step) {
	isManual := ro.monitor.deployment == raft.WithMembers
	ro.Log.Log(ro.Ctx, proc.InfoIf(isManual), "membership change", "replica", replica, "step", string(step))
}

// add makes a replica a member of every group.
func (op *memberOperation) add(ctx context.Context, id uint64, address string) error {
	// Wait until the session manager is ready, which implies that any restore from a backup is complete. A joining
	// replica does not know about the restore, so it would not wait for the old cluster's leases to expire. Its
	// sessions could then be granted locks that holders in the old cluster are still using.
	if err := op.roster.local.Manager.Ready(ctx); err != nil {
		return err
	}
	if err := op.checkAdd(ctx, id, address); err != nil {
		return err
	}
	err := op.runAll(ctx, func(_ *memberGroup, m raft.Membership) (_ *raft.Change, done bool, _ error) {
		if err := checkAddToGroup(m, id, address, op.replaces...); err != nil {
			return nil, false, err
		}
		if err := op.announce(ctx, id, address); err != nil {
			return nil, false, err
		}
		op.setWaitingFor(id, "to be added")
		return &raft.Change{Kind: raft.AddMember, Replica: id}, m.Member(id) != nil, nil
	})
	if err == nil {
		op.reportStep(id, locktype.StepAdded)
	}
	return err
}

// setWaitingFor records what the operation is waiting for, along with any connection error for the replica: for
// example, its address does not respond, or two processes run under its ID.
func (op *memberOperation) setWaitingFor(id uint64, what string) {
	op.waitingFor = fmt.Sprintf("replica %d %s", id, what)
	if err := op.roster.local.Observation().Unreachable[id]; err != nil {
		op.waitingFor += fmt.Sprintf(" (%v)", err)
	}
}

// announce sends the new replica's address to all members, once per operation. It fails if the replica itself has
// advertised a different address.
func (op *memberOperation) announce(ctx context.Context, id uint64, address string) error {
	if op.announced {
		return nil
	}
	err := op.roster.local.Host().AnnounceAddress(ctx, id, address)
	op.announced = err == nil
	if isUnfinished := errors.Is(err, raft.ErrOutcomeUnknown) || errors.Is(err, raft.ErrDropped); isUnfinished {
		return errs.WithContext(fmt.Errorf("%w: waiting for the address of replica %d to be recorded", errs.ErrUnfinished, id), ctx.Err())
	}
	return err
}

// remove removes a replica from every group. Even a group that never had the replica, because its addition was
// interrupted, records the ID as used.
func (op *memberOperation) remove(ctx context.Context, id uint64) error {
	planRemoval := func(g *memberGroup, m raft.Membership) (_ *raft.Change, done bool, _ error) {
		if m.Removed[id] {
			return nil, true, nil
		}
		if m.IsVoter(id) {
			if err := op.prepareVoterRemoval(ctx, g, m, id); err != nil {
				return nil, false, err
			}
		}
		op.waitingFor = fmt.Sprintf("replica %d to be removed", id)
		return &raft.Change{Kind: raft.RemoveMember, Replica: id}, false, nil
	}
	for _, g := range op.order {
		switch err := op.run(ctx, g, planRemoval); {
		case id == op.roster.ReplicaID() && errors.Is(err, raft.ErrRemovedFromGroup):
			continue // this replica may still be in the remaining groups
		case err != nil:
			return err
		}
	}
	op.reportStep(id, locktype.StepRemoved)
	return nil
}

// prepareVoterRemoval checks that the group keeps a live quorum without the voter id. If that voter is the leader, it
// tries to transfer leadership to another voter.
func (op *memberOperation) prepareVoterRemoval(ctx context.Context, g *memberGroup, m raft.Membership, id uint64) error {
	// Do not probe the voter that is being removed. It is often dead, and would cost a timeout in each group.
	others := slices.DeleteFunc(m.Voters(), func(other uint64) bool { return other == id })
	alive := op.roster.local.Host().Alive(ctx, others)
	if err := checkRemoveFromGroup(m, id, alive); err != nil {
		return err
	}
	_, up := otherVoters(m, id, alive)
	op.roster.monitor.Newcomers.SortLast(up)
	for _, to := range up[:min(len(up), 2)] { // each attempt blocks proposals, so make at most two
		if leader, _ := g.engine().Leader(); leader != id {
			return nil
		}
		// A declined transfer is not an error: the removal goes ahead, and an election picks the next leader.
		if err := g.tryTransfer(ctx, to); err != nil {
			return err
		}
	}
	return nil
}

// awaitPromotion waits until the new replica is a voter in every group that has room for another voter.
func (op *memberOperation) awaitPromotion(ctx context.Context, id uint64) error {
	op.setWaitingFor(id, "to be started")
	return op.runAll(ctx, func(g *memberGroup, m raft.Membership) (_ *raft.Change, done bool, _ error) {
		member, last := m.Member(id), g.Index == len(op.roster.groups)-1
		switch {
		case member == nil:
			return nil, false, fmt.Errorf("%w: %d, which another call removed meanwhile", errs.ErrNotMember, id)
		case member.Voting:
			if last {
				op.reportStep(id, locktype.StepVotes) // promoted to voter
			}
			return nil, true, nil
		case len(m.Voters()) >= limits.MaxVoters:
			return nil, true, nil
		case member.NeverPromote: // configured never to become a voter
			return nil, false, fmt.Errorf("%w: replica %d is a member, but will never become a voter: its Options.NonVoting is set", errs.ErrMember, id)
		case m.Contacted[id]:
			op.reportStep(id, locktype.StepStarted)
			op.setWaitingFor(id, "to catch up")
		default:
			op.setWaitingFor(id, fmt.Sprintf("to be started at %q with Options.Join", member.Address))
		}
		return nil, false, nil
	})
}
