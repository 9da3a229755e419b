package members

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// Check returns what is wrong with the id and the address of a new replica.
func Check(id uint64, address string) error {
	err := check.Collect(func(fault func(string, ...any)) {
		if id == 0 || id >= sessions.FirstClient {
			fault("id %d: must be a positive number below 2^32 that was never used", id)
		}
		hostport.Check(fault, "address", address)
	})
	if err != nil {
		return fmt.Errorf("%w: %w", errs.ErrMember, err)
	}
	return nil
}

// AddReplica makes a replica a member without a vote. Check has accepted the arguments.
func (ro *Roster) AddReplica(ctx context.Context, id uint64, address string) error {
	return ro.newChange().add(ctx, id, address)
}

// RemoveReplica removes a replica for good.
func (ro *Roster) RemoveReplica(ctx context.Context, id uint64) error {
	c := ro.newChange()
	err := c.removable(ctx, id)
	if err == nil {
		err = c.remove(ctx, id)
	}
	if id == ro.ReplicaID() && errors.Is(err, errs.ErrRemoved) {
		return nil // there is no better way to learn it
	}
	return err
}

// ReplaceReplica replaces a dead replica, and waits for the vote of the new one. Check has accepted the arguments.
func (ro *Roster) ReplaceReplica(ctx context.Context, r locktype.Replacement) error {
	c := ro.newChange()
	c.onStep = r.OnStep
	if err := c.replaceable(ctx, r.Dead, r.ID, r.Address); err != nil {
		return err
	}
	if err := c.removable(ctx, r.Dead); err != nil {
		return err
	}
	if err := c.introduce(ctx, r.ID, r.Address); err != nil { // before anything is changed, as it may refuse
		return err
	}
	if err := c.remove(ctx, r.Dead); err != nil {
		return err
	}
	if err := c.add(ctx, r.ID, r.Address); err != nil {
		return err
	}
	return c.awaitVote(ctx, r.ID)
}

// A memberChange is one call that changes the members.
//
// What speaks against a change in any group is looked for in all of them, before it is
// made in the first: a call that is refused leaves no replica in some groups only. Each
// group is looked at once more when it is its turn (memberChange.run).
type memberChange struct {
	roster     *Roster
	order      []*memberGroup           // in which the groups are changed
	onStep     func(locktype.Step)      // or nil
	told       map[uint64]locktype.Step // the last step of each
	introduced bool                     // who is added
	admitted   bool                     // who is added has its id from the log
	replaces   []uint64                 // whose address it may have
	waiting    string                   // for what
}

func (ro *Roster) newChange() *memberChange {
	return &memberChange{roster: ro, order: ro.groups, told: make(map[uint64]locktype.Step)}
}

// A plan says what is to be changed next in a group, or that nothing is, or that what is
// wanted cannot be. With neither a change nor an end it is asked again a little later.
type plan func(g *memberGroup, m raft.Membership) (next *raft.Change, done bool, err error)

// each has a plan carried out in every group, one after the other.
func (c *memberChange) each(ctx context.Context, p plan) error {
	for _, g := range c.order {
		if err := c.run(ctx, g, p); err != nil {
			return err
		}
	}
	return nil
}

// membership is that of a group. Once something waits to be done, an error says for what.
func (c *memberChange) membership(ctx context.Context, g *memberGroup) (raft.Membership, error) {
	m, err := g.membership(ctx)
	if err != nil && c.waiting != "" && ctx.Err() != nil {
		err = fmt.Errorf("%w: waiting for %s: %w", errs.ErrUnfinished, c.waiting, err)
	}
	return m, err
}

// look returns the membership of every group. Of a group that this replica has left it
// knows that alone, which is enough for who leaves.
func (c *memberChange) look(ctx context.Context, leaves uint64) ([]raft.Membership, error) {
	all := make([]raft.Membership, len(c.roster.groups))
	err := proc.Parallel(c.roster.groups, func(g *memberGroup) (err error) {
		all[g.Index], err = c.membership(ctx, g)
		if leaves == c.roster.ReplicaID() && errors.Is(err, raft.ErrLeft) {
			all[g.Index], err = raft.Membership{Removed: map[uint64]bool{leaves: true}}, nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// addable tells why a replica cannot be added, if it cannot.
func (c *memberChange) addable(ctx context.Context, id uint64, address string) error {
	all, err := c.look(ctx, 0)
	if err != nil {
		return err
	}
	for _, m := range all {
		if err := addable(m, id, address, c.replaces...); err != nil {
			return err
		}
	}
	return c.pairable(all[0], id)
}

// pairable tells why the log cannot bind a new replica's id to its storage, if it cannot. Such a replica would never be ready.
func (c *memberChange) pairable(first raft.Membership, id uint64) error {
	if c.admitted || first.Member(id) != nil {
		return nil
	}
	pairs := c.roster.pairs()
	if _, paired := pairs[id]; paired {
		return fmt.Errorf("%w: %d was given to an empty directory", errs.ErrUsedReplica, id)
	}
	if len(pairs) >= wire.MaxPairs {
		return errNoIDs
	}
	return nil
}

// addable tells why a replica cannot be added once those that leave are gone, if it
// cannot.
func addable(m raft.Membership, id uint64, address string, leave ...uint64) error {
	if m.Removed[id] {
		return fmt.Errorf("%w: %d was removed, and an id is never used twice", errs.ErrUsedReplica, id)
	}
	for _, other := range m.Members {
		if other.ID != id && hostport.Same(other.Address, address) && !slices.Contains(leave, other.ID) {
			return fmt.Errorf("%w: %q is the address of replica %d: each replica needs its own. If that one is dead, replace it: %s",
				errs.ErrMember, address, other.ID, replica.ReplaceCommand(other.ID, id, address))
		}
	}
	return nil
}

// replaceable tells why a dead replica cannot be replaced by a new one, if it cannot.
func (c *memberChange) replaceable(ctx context.Context, dead, id uint64, address string) error {
	all, err := c.look(ctx, 0)
	if err != nil {
		return err
	}
	member := false
	for _, m := range all {
		if err := addable(m, id, address, dead); err != nil {
			return err
		}
		if m.Member(dead) != nil && m.Votes(id) {
			return fmt.Errorf("%w: %d is a member with a vote: the new one needs an id that was never used", errs.ErrMember, id)
		}
		member = member || m.Member(dead) != nil
	}
	if err := c.pairable(all[0], id); err != nil {
		return err
	}
	if member && c.alive(ctx, all)[dead] {
		return fmt.Errorf("%w: %d was heard within the last %v: if it has just ended, call again then; "+
			"if it works, add %d first and remove %d when that is ready", errs.ErrReplicaAlive, dead, 2*c.roster.ElectionTimeout, id, dead)
	}
	return nil // the rest is for remove to say
}

// removable tells why a replica cannot be removed, if it cannot.
func (c *memberChange) removable(ctx context.Context, id uint64) error {
	all, err := c.look(ctx, id)
	if err != nil {
		return err
	}
	known := func(m raft.Membership) bool { return m.Removed[id] || m.Member(id) != nil }
	if !slices.ContainsFunc(all, known) {
		return fmt.Errorf("%w: %d, of %v", errs.ErrNotMember, id, all[0].IDs())
	}
	if !slices.ContainsFunc(all, func(m raft.Membership) bool { return m.Votes(id) }) {
		return nil
	}
	alive := c.alive(ctx, all)
	for _, m := range all {
		if err := removable(m, id, alive); err != nil {
			return err
		}
	}
	return nil
}

// removable tells why a replica cannot be removed, if it cannot, given who is alive.
func removable(m raft.Membership, id uint64, alive map[uint64]bool) error {
	rest, up := otherVoters(m, id, alive)
	switch {
	case !m.Votes(id):
		return nil
	case len(rest) == 0:
		return fmt.Errorf("%w: %d; no other member of %v has a vote: add replicas first, and wait until they have one",
			errs.ErrLastVoter, id, m.IDs())
	case !isQuorum(len(up), len(rest)):
		return fmt.Errorf("%w: without replica %d, only %v of the voters %v could be reached", errs.ErrMajority, id, up, rest)
	}
	return nil
}

// otherVoters are the voters but for one, and which of them are alive.
func otherVoters(m raft.Membership, id uint64, alive map[uint64]bool) (rest, up []uint64) {
	rest = slices.DeleteFunc(m.Voters(), func(v uint64) bool { return v == id })
	up = slices.DeleteFunc(slices.Clone(rest), func(v uint64) bool { return !alive[v] })
	return rest, up
}

// alive asks all who are in any group at once.
func (c *memberChange) alive(ctx context.Context, all []raft.Membership) map[uint64]bool {
	return c.roster.local.Host().Alive(ctx, memberIDs(all))
}

// memberIDs returns the sorted IDs of the replicas that are a member of any group.
func memberIDs(all []raft.Membership) (ids []uint64) {
	for _, m := range all {
		ids = append(ids, m.IDs()...)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// run looks at the membership of a group, has the plan say what is to be changed next,
// tries that, and looks again, until the plan is done. Each change is conditional on
// what the plan saw.
func (c *memberChange) run(ctx context.Context, g *memberGroup, p plan) error {
	ro := c.roster
	for retry := backoff.Default(); ; {
		m, err := c.membership(ctx, g)
		if err != nil {
			return err
		}
		next, done, err := p(g, m)
		if err != nil || done {
			return err
		}
		if next != nil {
			if err = g.tryChange(ctx, m.Last, *next); err == nil {
				retry.Reset()
				continue
			}
			ro.Log.Debug("membership change failed, will retry", "replica", next.Replica, "err", err)
		}
		ro.Sleep(retry.Next(), ctx.Done())
		if ctx.Err() != nil {
			return errs.WithContext(fmt.Errorf("%w: waiting for %s", errs.ErrUnfinished, c.waiting), ctx.Err())
		}
	}
}

// reached tells of a step, once.
func (c *memberChange) reached(replica uint64, step locktype.Step) {
	if c.told[replica] == step {
		return
	}
	c.told[replica] = step
	c.roster.Log.Info("membership change", "replica", replica, "step", string(step))
	if c.onStep != nil {
		c.onStep(step)
	}
}

// add makes a replica a member of every group.
func (c *memberChange) add(ctx context.Context, id uint64, address string) error {
	// Who joins does not know of a backup that is still to be restored (see session.Holder.Ready), and
	// would be granted what it keeps from others.
	if err := c.roster.local.Holder.Ready(ctx); err != nil {
		return err
	}
	if err := c.addable(ctx, id, address); err != nil {
		return err
	}
	err := c.each(ctx, func(_ *memberGroup, m raft.Membership) (*raft.Change, bool, error) {
		if err := addable(m, id, address, c.replaces...); err != nil {
			return nil, false, err
		}
		if err := c.introduce(ctx, id, address); err != nil {
			return nil, false, err
		}
		c.awaits(id, "to be added")
		return &raft.Change{Kind: raft.AddMember, Replica: id}, m.Member(id) != nil, nil
	})
	if err == nil {
		c.reached(id, locktype.StepAdded)
	}
	return err
}

// awaits notes for what the call waits, with what this replica knows of why: nobody answers at
// that address, say, or two processes run under that id.
func (c *memberChange) awaits(id uint64, what string) {
	c.waiting = fmt.Sprintf("replica %d %s", id, what)
	if err := c.roster.local.Host().Unreachable()[id]; err != nil {
		c.waiting += fmt.Sprintf(" (%v)", err)
	}
}

// introduce tells everybody where a replica is that is added, once, unless it has said
// itself that it is elsewhere.
func (c *memberChange) introduce(ctx context.Context, id uint64, address string) error {
	if c.introduced {
		return nil
	}
	err := c.roster.local.Host().Introduce(ctx, id, address)
	c.introduced = err == nil
	return err
}

// remove takes a replica out of every group. One that an addition which was cut short has
// not reached still learns that the id is used.
func (c *memberChange) remove(ctx context.Context, id uint64) error {
	out := func(g *memberGroup, m raft.Membership) (*raft.Change, bool, error) {
		if m.Removed[id] {
			return nil, true, nil
		}
		if m.Votes(id) {
			if err := c.spare(ctx, g, m, id); err != nil {
				return nil, false, err
			}
		}
		c.waiting = fmt.Sprintf("replica %d to be removed", id)
		return &raft.Change{Kind: raft.RemoveMember, Replica: id}, false, nil
	}
	for _, g := range c.order {
		switch err := c.run(ctx, g, out); {
		case id == c.roster.ReplicaID() && errors.Is(err, raft.ErrLeft):
			continue // with the groups that it is still in
		case err != nil:
			return err
		}
	}
	c.reached(id, locktype.StepRemoved)
	return nil
}

// spare checks that the others go on without a voter, and has another lead than it.
func (c *memberChange) spare(ctx context.Context, g *memberGroup, m raft.Membership, id uint64) error {
	others := slices.DeleteFunc(m.IDs(), func(other uint64) bool { return other == id }) // a dead one would cost each group a timeout
	alive := c.roster.local.Host().Alive(ctx, others)
	if err := removable(m, id, alive); err != nil {
		return err
	}
	_, up := otherVoters(m, id, alive)
	for _, to := range up[:min(len(up), 2)] { // each try is a time without entries
		if leader, _ := g.engine().Leader(); leader != id {
			return nil
		}
		if err := g.offer(ctx, to); err != nil { // who declines: an election does it otherwise
			return err
		}
	}
	return nil
}

// awaitVote waits until a new replica has taken the vote that is free.
func (c *memberChange) awaitVote(ctx context.Context, id uint64) error {
	c.awaits(id, "to be started")
	return c.each(ctx, func(g *memberGroup, m raft.Membership) (*raft.Change, bool, error) {
		member, last := m.Member(id), g.Index == len(c.roster.groups)-1
		switch {
		case member == nil:
			return nil, false, fmt.Errorf("%w: %d, which another call removed meanwhile", errs.ErrNotMember, id)
		case member.Voting:
			if last {
				c.reached(id, locktype.StepVotes)
			}
			return nil, true, nil
		case len(m.Voters()) >= limits.MaxVoters:
			return nil, true, nil
		case member.NonVoting:
			return nil, false, fmt.Errorf("%w: replica %d is a member, and takes no vote: its Options.NonVoting is set", errs.ErrMember, id)
		case m.Heard[id]:
			c.reached(id, locktype.StepStarted)
			c.awaits(id, "to catch up")
		default:
			c.awaits(id, fmt.Sprintf("to be started at %q with Options.Join", member.Address))
		}
		return nil, false, nil
	})
}
