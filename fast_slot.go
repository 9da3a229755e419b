package quorumlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/memlog"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// An ownedSlot is a slot that this replica owns, or tries to.
type ownedSlot struct {
	t       *slotOwner
	slot    int
	settled chan struct{} // closed once it is known whether this replica owns it
	err     error

	delay   time.Duration // of the slot's lock: what this owner or one before it promised is over then
	session *Session
	hold    *Hold
	term    slotTerm
	table   *localState // nil until it is open
	server  *server

	stopping chan struct{} // has a token while it is stopped
	better   sessions.ID   // who was to have the slot at the last look

	supply tokenSupply
}

// group returns the strict group of the slot's lock.
func (o *ownedSlot) group() *localGroup { return o.t.n.groupOf(slotName(o.slot)) }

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
		n.log.Info("owns the slot no more", "slot", o.slot, "err", cmp.Or(o.hold.Err(), o.table.err()))
	}
	if o.table != nil {
		_ = o.table.holder.Close()
	}
	t.mu.Lock()
	t.owned[o.slot] = nil
	t.mu.Unlock()
	if o.session != nil { // if it still has the slot, that counts as a loss: see RemoteClient
		ctx, cancel := n.clk.WithTimeout(n.ctx, n.ElectionTimeout)
		defer cancel()
		_ = o.session.Close(ctx)
	}
}

// keep returns once this replica owns the slot no more, or nobody needs it.
func (o *ownedSlot) keep() {
	n := o.t.n
	idle := n.clk.Ticker(fastIdle * n.ElectionTimeout)
	defer idle.Stop()
	for {
		select {
		case <-o.hold.Done():
		case <-o.table.ctx.Done():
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
	o.term.log.Stop()
	return true
}

// goOn has the slot go on, if this replica still has it.
func (o *ownedSlot) goOn() {
	if o.hold.Err() == nil {
		o.term.log.Resume()
	} else {
		o.table.holder.fail(ErrClosed)
	}
	<-o.stopping
}

// idle reports whether nobody is linked to the slot, or holds or waits for a name in it.
func (o *ownedSlot) idle() (idle bool) {
	o.table.groups[0].fsm.view(func(state lockfsm.View) { idle = state.Locks() == 0 })
	return idle && o.server.links() == 0
}

// enter opens the session under which the slot is to be owned, and returns what is to be asked for in it.
func (o *ownedSlot) enter(ctx context.Context) (r request, err error) {
	so := o.t.n.holder.sessionDefaults()
	so.ttl, so.remote = ttlElections*o.t.n.ElectionTimeout, true
	so.first = o.group().group // else its end might be a close there, with no lock delay, after it has been granted the slot
	o.session, err = o.t.n.holder.openSession(ctx, so)
	o.delay = max(o.delay, sessions.Lease(so.ttl))
	r = request{name: slotName(o.slot), options: optionsOf(nil)}
	r.options.delay = o.delay
	return r, err
}

// take becomes the owner, with a table in which nothing is held.
func (o *ownedSlot) take() (err error) {
	if o.t.ownerOf(o.slot) != 0 {
		return errNotOwner
	}
	ctx, cancel := o.t.n.clk.WithTimeout(o.t.n.ctx, 2*ttlElections*o.t.n.ElectionTimeout)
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
	return o.open(ctx, fmt.Sprintf("%s, %s, %s", o.t.n.Cluster, r.name, o.hold.Token()), table)
}

// open assembles the slot, with the table of the former owner or with an empty one: a state over a log in memory, and its server.
func (o *ownedSlot) open(ctx context.Context, cluster string, table io.Reader) error {
	if err := o.reserveFirst(ctx); err != nil {
		return err
	}
	c := o.t.n.procConfig
	c.Cluster, c.log = cluster, c.log.With("slot", o.slot)
	ls := newLocal(newEnv(c), holderConfig{groups: 1}, localHooks{
		noQuorum: func() error { return ErrNoQuorum }, guard: o.supply.guard, amend: o.amendOverdue,
	})
	o.term.slot, o.term.left = o.slot, o.hold.Remaining
	srv := newServer(ls, serverConfig{
		reader: ls, quorum: context.Background, slot: &o.term,
		members: func(context.Context) ([]Member, error) { return []Member{{ID: c.ReplicaID, Voting: true}}, nil },
	})
	id := raft.Identity{Epoch: uint64(o.hold.Token())}
	if err := o.openLog(ctx, ls.groups[0], table, id.Epoch); err != nil {
		ls.abort()
		return err
	}
	ls.attach(o.term.log, id)
	ls.start(false)
	o.table, o.server = ls, srv
	return ls.holder.Ready(ctx)
}

// openLog loads the table, and begins the log of this owner at the feature level of the cluster.
func (o *ownedSlot) openLog(ctx context.Context, g *localGroup, table io.Reader, epoch uint64) error {
	self, fsm, level := o.t.n.ReplicaID, g.fsm, o.group().level()
	if table != nil {
		if err := fsm.Restore(0, table, o.t.n.ctx.Done()); err != nil {
			return err
		}
	}
	o.provide(fsm)
	g.onLeader(self, 1)
	o.term.log = memlog.New(self, fsm, func() (<-chan struct{}, error) { return o.admit(fsm) })
	return o.term.log.Group(0).Propose(ctx, wire.AppendEntryOf(level, nil, &wire.Entry{Replica: self, Epoch: epoch}))
}

// amendOverdue adds what the strict tier knows to what is over in the slot.
func (o *ownedSlot) amendOverdue(g *localGroup, due overdue) overdue {
	strict := o.group()
	due.times = o.t.legacy.extendDelays(g, due.times)
	due.sessions = append(due.sessions, orphans(g, strict)...)
	if level := strict.level(); level > g.level() {
		due.level = level
	}
	return due
}
