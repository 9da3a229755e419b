package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// Admin returns the handle for administering the cluster, for operators and their tools.
func (n *Node) Admin() *Admin { return &Admin{n} }

// AddReplica adds a new replica to the cluster, and returns once it is a member. Start the
// replica with Options.Join and an empty Dir, before or after the call. id must never have
// been used; address is where the other replicas dial it. The replica has no vote at first.
// It is given one when it has caught up, if fewer than MaxVoters replicas have one and its
// Options.NonVoting is not set.
//
// The call waits until this node is ready (Ready), so no replica joins before a backup is
// restored. It is idempotent: it succeeds if id is a member already. The address of a
// member that was never heard can be corrected this way.
//
// Errors match ErrMember if the replica cannot be added, and ErrUsedReplica too if id was
// removed; nothing was changed then. If ctx ends first they match ctx's error, and
// ErrUnfinished or ErrNoQuorum: the change may still be made a moment later.
func (a *Admin) AddReplica(ctx context.Context, id uint64, address string) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	if err := checkMember(id, address); err != nil {
		return err
	}
	return a.n.newChange().add(ctx, id, address)
}

// RemoveReplica removes a replica from the cluster permanently, dead or alive, and returns
// once it is out. Its id can never be used again. If the replica runs, or comes back, the
// others refuse it: its calls return ErrRemoved, and its locks are lost. If it leads,
// leadership is transferred first.
//
// It changes nothing, and returns an error matching ErrLastVoter, if no other replica has a
// vote; ErrMajority, if too few of the other voters can be reached, since no further change
// would be possible; or ErrNotMember. It succeeds if the replica was removed already.
//
// With several groups, all are checked before the first is changed. If another replica is
// lost in between, the replica may be out of some groups only: repeat the call to finish.
// If ctx ends first the error matches ctx's error, and ErrUnfinished or ErrNoQuorum: the
// change may still be made a moment later.
func (a *Admin) RemoveReplica(ctx context.Context, id uint64) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	c := a.n.newChange()
	err := c.removable(ctx, id)
	if err == nil {
		err = c.remove(ctx, id)
	}
	if id == a.n.opts.ReplicaID && errors.Is(err, ErrRemoved) {
		return nil // there is no better way to learn it
	}
	return err
}

// ReplaceReplica replaces a dead replica by a new one. It removes the dead one, adds the
// new one, waits until that has caught up, and returns once it has the vote of the dead
// one. Start the new replica with Options.Join and an empty Dir. Replacement.OnStep reports
// progress. After an error or a crash, the same call continues where it was.
//
// It changes nothing, and returns an error matching ErrReplicaAlive, if a reachable replica
// heard the dead one within the last two election timeouts. To move a replica that works,
// add the new one first and then remove the old one. Other errors are those of
// RemoveReplica and AddReplica.
func (a *Admin) ReplaceReplica(ctx context.Context, r Replacement) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	if err := checkMember(r.ID, r.Address); err != nil {
		return err
	}
	if r.ID == r.Dead {
		return fmt.Errorf("%w: %d is the one to be replaced: the new one needs an id that was never used", ErrUsedReplica, r.ID)
	}
	c := a.n.newChange()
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

// TransferLeadership makes replica to the leader of the given groups, or of all groups if
// none is given, and returns when this replica has heard that it leads. Groups are numbered
// from 0, as in Status.Groups. It can be called on any node, and does nothing if to leads
// already. No session and no hold ends by it.
//
// Once a majority has answered, the call takes at most an election timeout, whatever ctx
// allows. The leader accepts no entries for up to half of that time, too short to cost a
// session.
//
// Errors match ErrNotMember if to has no vote; ErrGroups for a group that does not exist;
// ErrTransfer if to did not become leader in time, because it is down or behind, and ctx's
// error too if ctx ended first (leadership may still move a moment later); ctx's error if
// no majority answered before, see ErrNoQuorum; or ErrClosed.
func (a *Admin) TransferLeadership(ctx context.Context, to uint64, groups ...int) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	chosen, err := a.n.chosen(groups)
	if err != nil {
		return err
	}
	// The read is also a round of heartbeats, which tells the others what is
	// committed: a replica that has still to apply something declines to lead.
	if err := atOnce(chosen, func(g *group) error {
		m, err := g.membership(ctx)
		if err == nil && !m.Votes(to) {
			err = fmt.Errorf("%w with a vote: %d", ErrNotMember, to)
		}
		return err
	}); err != nil {
		return err
	}
	n := a.n
	try, cancel := n.clk.WithTimeout(ctx, n.opts.ElectionTimeout)
	defer cancel()
	err = atOnce(chosen, func(g *group) error { return g.engine.Transfer(try, to) })
	switch {
	case err == nil || errors.Is(err, ErrClosed):
		return err
	case n.err() != nil:
		return n.err()
	case ctx.Err() != nil:
		return &ctxError{fmt.Errorf("%w to replica %d", ErrTransfer, to), ctx.Err()}
	}
	return fmt.Errorf("%w to replica %d", ErrTransfer, to)
}

// chosen returns the groups with these numbers, or all for none.
func (n *Node) chosen(numbers []int) (groups []*group, err error) {
	for _, i := range numbers {
		if i < 0 || i >= len(n.groups) {
			return nil, fmt.Errorf("%w: no group %d of %d", ErrGroups, i, len(n.groups))
		}
		groups = append(groups, n.groups[i])
	}
	if groups == nil {
		groups = n.groups
	}
	return groups, nil
}

func (a Audit) check() error {
	var faults []error
	for _, f := range []struct{ field, text string }{{"By", a.By}, {"Reason", a.Reason}} {
		if f.text == "" || !wire.ValidText(f.text, MaxReasonLen) || strings.Contains(f.text, "\x00") {
			faults = append(faults, &InvalidError{"Audit." + f.field, shortened(f.text), fmt.Sprintf("must be 1 to %d bytes of UTF-8, none of them zero", MaxReasonLen)})
		}
	}
	return errors.Join(faults...)
}

// ForceRelease ends the hold of a name that has this token, without its holder's consent.
// The holder loses the hold with a *RevokedError that has audit, possibly after the next
// grant. The next hold has a larger token, so a store that checks tokens refuses late
// writes of the former holder; one that does not is unprotected. See LockDelay.
//
// A hold on several names ends as a whole. Readers that share a token end together: no
// store could tell them apart. A lingering lock ends with any token of its block, and its process
// may acquire it again from memory until it learns of the loss, with tokens below the next hold's.
//
// It returns ErrNotHeld if nobody holds the name with this token; ErrInvalid; ErrBusy;
// ErrClosed; or an error matching ctx's error if ctx ended first. It is then unknown
// whether the hold ends: see ErrNoQuorum.
func (a *Admin) ForceRelease(ctx context.Context, name string, token fencing.Token, audit Audit) error {
	return a.n.force(ctx, name, audit, wire.Command{Op: wire.Revoke, Name: name, More: &wire.More{Token: token}})
}

// ForceClose ends a session without its owner's consent, and with it all its holds and
// waits. It returns ErrNotHeld if there is no such session; other errors are those of
// ForceRelease.
func (a *Admin) ForceClose(ctx context.Context, id sessions.ID, audit Audit) error {
	return a.n.force(ctx, "", audit, wire.Command{Op: wire.Evict, More: &wire.More{Who: id}})
}

// RequestYield asks the holders of a name to give it up: they receive the request on
// Hold.YieldRequests, and decide. It returns ErrNotHeld if nobody holds the name; other
// errors are those of ForceRelease.
func (a *Admin) RequestYield(ctx context.Context, name string, audit Audit) error {
	return a.n.force(ctx, name, audit, wire.Command{Op: wire.Ask, Name: name, More: &wire.More{}})
}

func (n *Node) force(ctx context.Context, name string, audit Audit, c wire.Command) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	if c.Op != wire.Evict {
		if err := checkName(name); err != nil {
			return err
		}
	}
	if err := audit.check(); err != nil {
		return err
	}
	if n.up != nil && c.Op != wire.Ask { // the owner of a slot would end the link
		return fmt.Errorf("%s %q: %w", c.Op, name, ErrNotReplica)
	}
	c.More.By, c.More.Reason = audit.By, audit.Reason
	if c.Op == wire.Evict {
		err := n.evict(ctx, c)
		if n.fast != nil && errors.Is(err, ErrNotHeld) {
			if inSlot := n.fast.evict(ctx, c); !errors.Is(inSlot, ErrNotHeld) {
				return inSlot
			}
		}
		return err
	}
	return n.manage(ctx, name, c)
}

// manage asks for something about a name, in the tier of that.
func (n *Node) manage(ctx context.Context, name string, c wire.Command) error {
	if n.fast != nil && isFast(name) {
		return n.fast.ask(ctx, slotOf(name), func(own *Node) error { return own.manage(ctx, name, c) })
	}
	return n.groupOf(name).call(ctx, name, c)
}

// evict ends a session of a slot. No two slots have a client with the same number, and neither has the strict tier.
func (t *fastTier) evict(ctx context.Context, c wire.Command) error {
	slots, err := t.n.slotOwners(ctx)
	if err != nil {
		return err
	}
	for _, s := range slots {
		if s.Owner == 0 {
			continue
		}
		if err := t.ask(ctx, s.Slot, func(own *Node) error { return own.evict(ctx, c) }); !errors.Is(err, ErrNotHeld) {
			return err
		}
	}
	return ErrNotHeld
}

// evict ends a session in every group where it is.
func (n *Node) evict(ctx context.Context, c wire.Command) error {
	faults := make([]error, len(n.groups))
	var all sync.WaitGroup
	for i, g := range n.groups {
		own, more := c, *c.More
		own.More = &more
		all.Go(func() { faults[i] = g.call(ctx, "", own) })
	}
	all.Wait()
	var known bool
	var gone error
	for _, err := range faults {
		switch {
		case err == nil:
			known = true
		case errors.Is(err, ErrNotHeld):
			gone = err
		default:
			return err
		}
	}
	if known {
		return nil
	}
	return gone
}

// Resize changes the number of permits of a counted lock that is in use. Added permits are
// granted to waiters at once. If there are fewer, holders keep theirs, and nothing is
// granted until enough are released. Waiters for more permits than the new limit are
// refused with ErrPermits.
//
// It returns ErrInvalid for a limit that is not 1 to MaxPermits; ErrNotHeld if nobody holds
// or waits for the name; ErrMode if the name is in use in another mode; ErrBusy; ErrClosed;
// an error matching ctx's error if ctx ended first; or on a client ErrNoQuorum if its link ended
// first. In the last two cases it is unknown whether the limit changes.
func (a *Admin) Resize(ctx context.Context, name string, limit int) error {
	if err := checkCall(ctx, name); err != nil {
		return err
	}
	if limit < 1 || limit > MaxPermits {
		return invalidLimit(limit)
	}
	return a.n.manage(ctx, name, wire.Command{Op: wire.Resize, Name: name, More: &wire.More{Of: uint64(limit)}})
}

// A SlotInfo describes a slot of the fast tier. The names of the tier are cut into slots, and the owner of a slot grants those that
// belong to it.
type SlotInfo struct {
	Slot  int
	Owner uint64    // a replica; 0 for none: nobody uses the slot, or its owner was lost
	Since time.Time // by the wall clock of the process whose call gave it the slot; zero without an owner
	Names int       // that are held or waited for, as the owner says
	Holds int
	Waits int
	Err   error // why the owner did not say, or nil
}

// Slots returns the slots of the fast tier, in order. Who owns them is linearizable, and the errors are those of Describe. Each owner
// has an election timeout to say what is in its slot.
func (n *Node) Slots(ctx context.Context) ([]SlotInfo, error) {
	all, err := n.slotOwners(ctx)
	if err != nil {
		return nil, err
	}
	var asked sync.WaitGroup
	for i := range all {
		if s := &all[i]; s.Owner != 0 {
			asked.Go(func() {
				var own SlotInfo
				own, s.Err = askOwner[SlotInfo](ctx, n.fast, s.Slot, question{What: askSlot, Prefix: FastPrefix})
				s.Names, s.Holds, s.Waits = own.Names, own.Holds, own.Waits
			})
		}
	}
	asked.Wait()
	return all, nil
}

// askOwner asks the owner of a slot something. It has an election timeout to answer.
func askOwner[T any](ctx context.Context, t *fastTier, slot int, q question) (v T, err error) {
	ctx, cancel := t.n.clk.WithTimeout(ctx, t.n.opts.ElectionTimeout)
	defer cancel()
	err = t.ask(ctx, slot, func(c *Node) (err error) {
		v, err = fetch[T](ctx, c, q, c.groups...)
		return err
	})
	return v, err
}

// sessions returns the sessions that hold or wait for something in the fast tier.
func (t *fastTier) sessions(ctx context.Context) (busy []SessionInfo) {
	var asked sync.WaitGroup
	var mu sync.Mutex
	for slot := range fastSlots {
		if t.ownerOf(slot) == 0 {
			continue
		}
		asked.Go(func() {
			own, err := askOwner[[]SessionInfo](ctx, t, slot, question{What: askSessions, Prefix: FastPrefix})
			if err != nil {
				t.n.log.Debug("sessions of a slot not shown", "slot", slot, "err", err)
			}
			mu.Lock()
			defer mu.Unlock()
			for _, s := range own {
				if s.Holds+s.Waits > 0 {
					busy = append(busy, s)
				}
			}
		})
	}
	asked.Wait()
	return busy
}

// slotOwners returns who owns the slots.
func (n *Node) slotOwners(ctx context.Context) ([]SlotInfo, error) {
	all := make([]SlotInfo, fastSlots)
	for slot := range all {
		all[slot].Slot = slot
	}
	for l, err := range n.ListAfter(ctx, slotPrefix, "") {
		if err != nil {
			return nil, err
		}
		slot, err := strconv.Atoi(strings.TrimPrefix(l.Name, slotPrefix))
		if err == nil && slot >= 0 && slot < fastSlots && len(l.Holders) > 0 {
			all[slot].Owner, all[slot].Since = l.Holders[0].Replica, l.Holders[0].AcquiredAt
		}
	}
	return all, nil
}

// countSlot is what the owner of a slot says of it.
func (n *Node) countSlot() (s SlotInfo) {
	n.groups[0].fsm.view(func(state lockfsm.View) {
		s.Names = state.Locks()
		for p := range state.Registry().Processes() {
			for own := range p.Sessions() {
				holds, waits := state.Counts(own.ID)
				s.Holds, s.Waits = s.Holds+holds, s.Waits+waits
			}
		}
	})
	return s
}
