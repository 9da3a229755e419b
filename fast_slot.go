package quorumlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/memlog"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A slotTerm is what the owner of a slot can promise.
type slotTerm struct {
	slot   int
	left   func() time.Duration // for how long it certainly owns the slot
	tokens fencing.Token        // the last one that it reserved; guarded by the state machine's lock
	legacy *legacyLocks
}

// An ownedSlot is a slot that this replica owns, or tries to.
type ownedSlot struct {
	t       *fastTier
	slot    int
	settled chan struct{} // closed once it is known whether this replica owns it
	err     error

	delay   time.Duration // of the slot's lock: what this owner or one before it promised is over then
	session *Session
	hold    *Hold
	term    slotTerm
	node    *Node
	log     *memlog.Log

	stopping chan struct{} // has a token while it is stopped
	better   sessions.ID   // who was to have the slot at the last look

	supply tokenSupply
}

// run owns the slot for as long as it can.
func (o *ownedSlot) run(take func(*ownedSlot) error) {
	t, n := o.t, o.t.n
	o.err = take(o)
	close(o.settled)
	if o.err == nil {
		n.log.Info("owns a slot of the fast tier", "slot", o.slot)
		t.owns.Add(1)
		o.keep()
		t.owns.Add(-1)
		n.log.Info("owns the slot no more", "slot", o.slot, "err", cmp.Or(o.hold.Err(), o.node.err()))
	}
	if o.node != nil {
		_ = o.node.Close()
	}
	t.mu.Lock()
	t.owned[o.slot] = nil
	t.mu.Unlock()
	if o.session != nil { // if it still has the slot, that counts as a loss: see RemoteClient
		ctx, cancel := n.clk.WithTimeout(n.ctx, n.opts.ElectionTimeout)
		defer cancel()
		_ = o.session.Close(ctx)
	}
}

// keep returns once this replica owns the slot no more, or nobody needs it.
func (o *ownedSlot) keep() {
	n := o.t.n
	idle := n.clk.Ticker(fastIdle * n.opts.ElectionTimeout)
	defer idle.Stop()
	for {
		select {
		case <-o.hold.Done():
		case <-o.node.ctx.Done():
		case <-n.ctx.Done():
		case <-idle.C:
			if !o.idle() {
				o.rebalance()
			} else if o.stop(n.ctx) {
				if o.idle() { // else somebody came at this moment
					_ = o.hold.Release(n.ctx) // nobody relies on anything in it
				}
				o.goOn()
			}
			continue
		}
		return
	}
}

// stop has nobody be promised anything from here on, until goOn. One at a time may do that: a table that is on its way to another owner
// would be outdated if somebody else let the slot go on. It reports false if the slot is lost, or ctx ends first.
func (o *ownedSlot) stop(ctx context.Context) bool {
	select {
	case o.stopping <- struct{}{}:
	case <-ctx.Done():
		return false
	}
	if o.hold.Err() != nil {
		<-o.stopping
		return false
	}
	o.log.Stop()
	return true
}

// goOn has the slot go on, if this replica still has it.
func (o *ownedSlot) goOn() {
	if o.hold.Err() == nil {
		o.log.Resume()
	} else {
		o.node.fail(ErrClosed)
	}
	<-o.stopping
}

// idle reports whether nobody is linked to the slot, or holds or waits for a name in it.
func (o *ownedSlot) idle() (idle bool) {
	o.node.groups[0].fsm.view(func(state lockfsm.View) { idle = state.Locks() == 0 })
	o.node.mu.Lock()
	defer o.node.mu.Unlock()
	return idle && o.node.linked == 0
}

// enter opens the session under which the slot is to be owned, and returns what is to be asked for in it.
func (o *ownedSlot) enter(ctx context.Context) (r request, err error) {
	so := o.t.n.sessionDefaults()
	so.ttl, so.remote = ttlElections*o.t.n.opts.ElectionTimeout, true
	so.first = o.t.n.groupOf(slotName(o.slot)) // else its end might be a close there, with no lock delay, after it has been granted the slot
	o.session, err = o.t.n.openSession(ctx, so)
	o.delay = max(o.delay, sessions.Lease(so.ttl))
	return request{name: slotName(o.slot), options: optionsOf([]AcquireOption{LockDelay(o.delay)})}, err
}

// take becomes the owner, with a table in which nothing is held.
func (o *ownedSlot) take() (err error) {
	if o.t.ownerOf(o.slot) != 0 {
		return errNotOwner
	}
	ctx, cancel := o.t.n.clk.WithTimeout(o.t.n.ctx, 2*ttlElections*o.t.n.opts.ElectionTimeout)
	defer cancel()
	table, err := o.t.legacy.firstTable(ctx, o.slot)
	if err != nil {
		return err
	}
	r, err := o.enter(ctx)
	if err != nil {
		return err
	}
	o.hold, _, err = o.session.acquireIn(ctx, r, false)
	if held := (*HeldError)(nil); errors.As(err, &held) && len(held.Holders) == 0 {
		o.hold, _, err = o.session.acquireIn(ctx, r, true) // the former owner was lost, and its clients may not know
	}
	if err != nil {
		return err
	}
	return o.open(ctx, fmt.Sprintf("%s, %s, %s", o.t.n.opts.Cluster, r.name, o.hold.Token()), table)
}

// open opens the node of the slot, with the table of the former owner or with an empty one.
func (o *ownedSlot) open(ctx context.Context, cluster string, table io.Reader) error {
	n := o.t.n
	if err := o.reserveFirst(ctx); err != nil {
		return err
	}
	o.term.slot, o.term.left, o.term.legacy = o.slot, o.hold.Remaining, &o.t.legacy
	level := n.groupOf(o.hold.name).level()
	opts := Options{ReplicaID: n.opts.ReplicaID, Cluster: cluster, Groups: 1, Owner: n.opts.Owner, SessionTTL: n.opts.SessionTTL,
		ElectionTimeout: n.opts.ElectionTimeout, Logger: n.log.With("slot", o.slot), clock: n.opts.clock, trust: n.opts.trust, level: n.opts.level, slot: &o.term}
	node, err := openNode(opts, func(_ Options, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
		fsm := m[0].(*lockFSM)
		if table != nil {
			if err := fsm.Restore(0, table, n.ctx.Done()); err != nil {
				return nil, raft.Identity{}, err
			}
		}
		o.provide(fsm)
		ev.Leader(0, opts.ReplicaID, 1)
		o.log = memlog.New(opts.ReplicaID, fsm, func() (<-chan struct{}, error) { return o.admit(fsm) })
		id := raft.Identity{Epoch: uint64(o.hold.Token())}
		begin := wire.AppendEntryOf(level, nil, &wire.Entry{Replica: opts.ReplicaID, Epoch: id.Epoch})
		return o.log, id, o.log.Group(0).Propose(ctx, begin)
	})
	if err != nil {
		return err
	}
	o.node = node
	return node.Ready(ctx)
}
