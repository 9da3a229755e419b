package fast

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/engine/memlog"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/lockservice"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/server"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// An ownedSlot is a slot that this replica owns, or tries to.
type ownedSlot struct {
	t       *Owner
	slot    int
	settled chan struct{} // closed once it is known whether this replica owns it
	err     error

	delay   time.Duration // of the slot's lock: what this owner or one before it promised is over then
	session *session.Session
	hold    *session.Hold
	log     *memlog.Log
	table   *local.State // nil until it is open
	server  *server.Slot
	service *lockservice.Slot

	stopping chan struct{} // has a token while it is stopped
	better   sessions.ID   // who was to have the slot at the last look
	failures int           // of leaveToFaster,
	retryAt  time.Duration // and when it may try again, as Env.Age counts

	supply tokenSupply
}

// group returns the strict group of the slot's lock.
func (o *ownedSlot) group() *local.Group { return o.t.local.GroupOf(shard.SlotName(o.slot)) }

// run owns the slot for as long as it can.
func (o *ownedSlot) run(take func(*ownedSlot) error) {
	t, ls := o.t, o.t.local
	o.err = take(o)
	close(o.settled)
	if o.err == nil {
		ls.Log.Info("owns a slot of the fast tier", "slot", o.slot)
		t.owns.Add(1)
		o.keep()
		t.owns.Add(-1)
		if why := cmp.Or(o.hold.Err(), o.table.Err()); errors.Is(why, errs.ErrNotHeld) { // it was handed over or released
			ls.Log.Info("owns the slot no more", "slot", o.slot)
		} else {
			ls.Log.Info("owns the slot no more", "slot", o.slot, "err", why)
		}
	}
	if o.table != nil {
		_ = o.table.Manager.Close()
	}
	t.mu.Lock()
	t.owned[o.slot] = nil
	t.mu.Unlock()
	if o.session != nil { // if it still has the slot, that counts as a loss: see quorumlock.RemoteClient
		ctx, cancel := ls.Clock.WithTimeout(ls.Ctx, ls.ElectionTimeout)
		defer cancel()
		_ = o.session.Close(ctx)
	}
}

// keep returns once this replica owns the slot no more, or nobody needs it.
func (o *ownedSlot) keep() {
	ls := o.t.local
	idle := ls.Clock.Ticker(limits.FastIdleElections * ls.ElectionTimeout)
	defer idle.Stop()
	for {
		select {
		case <-o.hold.Done():
		case <-o.table.Ctx.Done():
		case <-ls.Ctx.Done():
		case <-o.t.monitor.Delays.SlowSignal.Wait():
			o.leaveToFaster()
			continue
		case <-idle.C:
			if !o.idle() {
				o.rebalance()
			} else if o.stop(ls.Ctx) {
				if o.idle() { // else somebody came at this moment
					_ = o.hold.Release(ls.Ctx) // nobody relies on anything in it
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
		o.table.Manager.Fail(errs.ErrClosed)
	}
	<-o.stopping
}

// idle reports whether nobody is linked to the slot, or holds or waits for a name in it.
func (o *ownedSlot) idle() (idle bool) {
	o.table.Groups[0].Machine.View(func(state lockfsm.View) { idle = state.Locks() == 0 })
	return idle && o.server.Links() == 0
}

// enter opens the session under which the slot is to be owned, and returns what is to be asked for in it.
func (o *ownedSlot) enter(ctx context.Context) (r session.AcquireArgs, err error) {
	so := o.t.local.Manager.SessionDefaults()
	so.TTL, so.Remote, so.ClosesLast = limits.MinTTLElections*o.t.local.ElectionTimeout, true, true
	so.FirstGroup = o.group().Group // else its end might be a close there, with no lock delay, after it has been granted the slot
	o.session, err = o.t.local.Manager.OpenSessionWith(ctx, so)
	o.delay = max(o.delay, sessions.Lease(so.TTL))
	r = session.AcquireArgs{Name: shard.SlotName(o.slot), Options: session.OptionsOf(nil)}
	r.Options.Delay = o.delay
	return r, err
}

// take becomes the owner, with a table in which nothing is held.
func (o *ownedSlot) take() (err error) {
	if o.t.OwnerOf(o.slot) != 0 {
		return errNotOwner
	}
	ctx, cancel := o.t.local.Clock.WithTimeout(o.t.local.Ctx, 2*limits.MinTTLElections*o.t.local.ElectionTimeout)
	defer cancel()
	waiting, stop := context.WithCancel(ctx) // a shutdown does not wait for a lock delay
	defer stop()
	defer context.AfterFunc(o.t.staying, stop)()
	table, err := o.t.legacy.firstTable(waiting, o.slot)
	if err != nil {
		return err
	}
	r, err := o.enter(waiting)
	if err != nil {
		return err
	}
	o.hold, _, err = o.session.AcquireIn(waiting, r, false)
	if held := (*locktype.HeldError)(nil); errors.As(err, &held) && len(held.Holders) == 0 {
		o.hold, _, err = o.session.AcquireIn(waiting, r, true) // the former owner was lost, and its clients may not know
	}
	if err != nil {
		return err
	}
	return o.open(ctx, fmt.Sprintf("%s, %s, %s", o.t.local.Cluster, r.Name, o.hold.Token()), table)
}

// open assembles the slot, with the table of the former owner or with an empty one: a state over a log in memory, and its server.
func (o *ownedSlot) open(ctx context.Context, cluster string, table io.Reader) error {
	if err := o.reserveFirst(ctx); err != nil {
		return err
	}
	c := o.t.local.Config
	c.ReplicaID, c.Cluster, c.Log = o.t.local.ReplicaID(), cluster, c.Log.With("slot", o.slot)
	o.log = memlog.New(c.ReplicaID)
	ls := local.New(proc.New(c), session.Config{Groups: 1}, o.log, local.Hooks{
		NoQuorum: func() error { return errs.ErrNoQuorum }, Guard: o.supply.guard, Amend: o.amendOverdue,
		Spare: func(ending []sessions.Expiry) []sessions.Expiry { return o.server.SpareDormant(ending) },
	})
	tenants := tenant.NewRegistry(ls, shard.Slots)
	service := lockservice.NewSlot(ls, tenants, o.hold.Remaining)
	srv := server.NewSlot(ls, tenants, server.SlotConfig{Slot: o.slot, Log: o.log, Remaining: o.hold.Remaining, Forwarded: service.Answer})
	id := raft.Identity{Epoch: uint64(o.hold.Token())}
	if err := o.openLog(ctx, ls.Groups[0], table, id.Epoch); err != nil {
		ls.Abort()
		return err
	}
	ls.Identify(id)
	o.table, o.server, o.service = ls, srv, service
	ls.Start()
	return ls.Manager.Ready(ctx)
}

// openLog loads the table, and begins the log of this owner at the feature level of the cluster.
func (o *ownedSlot) openLog(ctx context.Context, g *local.Group, table io.Reader, epoch uint64) error {
	self, fsm, level := o.t.local.ReplicaID(), g.Machine, o.group().Level()
	if table != nil {
		if err := fsm.Restore(0, table, o.t.local.Ctx.Done()); err != nil {
			return err
		}
	}
	o.provide(fsm)
	g.OnLeader(self, 1)
	o.log.Start(fsm, func() (<-chan struct{}, error) { return o.admit(fsm) })
	return o.log.Propose(ctx, wire.AppendEntryVersion(level, nil, &wire.Entry{Replica: self, Epoch: epoch}))
}

// amendOverdue adds what the strict tier knows to what is over in the slot.
func (o *ownedSlot) amendOverdue(g *local.Group, due local.Overdue) local.Overdue {
	strict := o.group()
	due.Times = o.t.legacy.extendDelays(g, due.Times)
	due.Sessions, due.IdleExpected = append(due.Sessions, orphans(g, strict)...), true
	if level := strict.Level(); level > g.Level() {
		due.Level = level
	}
	return due
}
