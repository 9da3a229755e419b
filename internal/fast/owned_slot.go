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

// An ownedSlot is a slot (a partition of the fast tier's lock names) that this replica owns or is trying to acquire.
// Ownership is a lock in the strict (Raft-replicated) tier. While it holds that lock, the replica serves the slot's
// lock table from memory. If the owner is lost, the lock stays unavailable for a lock delay, so that the leases of the
// slot's clients run out first.
type ownedSlot struct {
	owner       *Owner
	slot        int
	acquireDone chan struct{} // closed when the attempt to acquire the slot has finished
	err         error         // why the attempt failed; valid once acquireDone is closed

	lockDelay time.Duration    // lock delay of the slot's lock; outlasts all leases from this and earlier owners
	session   *session.Session // strict session that holds the slot's lock
	hold      *session.Hold    // hold on the slot's lock
	log       *memlog.Log
	table     *local.State      // the slot's lock table; nil until open has built it
	server    *server.Slot      // serves the slot's Go clients
	service   *lockservice.Slot // handles calls of the lock service, which serves clients in other languages

	pauseSem         chan struct{} // semaphore, held while the slot is paused
	rebalanceTarget  sessions.ID   // transfer target that the last call of maybeRebalance found
	handoverFailures int           // failed attempts of maybeHandOverToFaster
	handoverRetryAt  time.Duration // Env.Uptime before which maybeHandOverToFaster does not retry

	tokens tokenReservation
}

// strictGroup returns the Raft group that stores the slot's lock.
func (o *ownedSlot) strictGroup() *local.Group { return o.owner.local.GroupOf(shard.SlotName(o.slot)) }

// run becomes the owner by calling acquire, keeps the slot for as long as it can, and then cleans up.
func (o *ownedSlot) run(acquire func(*ownedSlot) error) {
	ow, ls := o.owner, o.owner.local
	o.err = acquire(o)
	close(o.acquireDone)
	if o.err == nil {
		ls.Log.Info("owns a slot of the fast tier", "slot", o.slot)
		ow.numOwned.Add(1)
		o.maintain()
		ow.numOwned.Add(-1)
		if cause := cmp.Or(o.hold.Err(), o.table.Err()); errors.Is(cause, errs.ErrNotHeld) { // it was handed over or released
			ls.Log.Info("no longer owns the slot", "slot", o.slot)
		} else {
			ls.Log.Info("no longer owns the slot", "slot", o.slot, "err", cause)
		}
	}
	if o.table != nil {
		_ = o.table.Manager.Close()
	}
	ow.mu.Lock()
	ow.owned[o.slot] = nil
	ow.mu.Unlock()
	if o.session != nil { // a slot that is still held counts as lost, not released: see quorumlock.RemoteClient
		ctx, cancel := ls.Clock.WithTimeout(ls.Ctx, ls.ElectionTimeout)
		defer cancel()
		_ = o.session.Close(ctx)
	}
}

// maintain blocks until this replica stops owning the slot. Meanwhile it releases the slot if it is idle, and hands it
// over if another replica is a better owner.
func (o *ownedSlot) maintain() {
	ls := o.owner.local
	idleTicker := ls.Clock.Ticker(limits.SlotIdleElectionTimeouts * ls.ElectionTimeout)
	defer idleTicker.Stop()
	for {
		select {
		case <-o.hold.Done():
		case <-o.table.Ctx.Done():
		case <-ls.Ctx.Done():
		case <-o.owner.monitor.Delays.SlowSignal.Wait():
			o.maybeHandOverToFaster()
			continue
		case <-idleTicker.C:
			if !o.isIdle() {
				o.maybeRebalance()
			} else if o.pause(ls.Ctx) {
				if o.isIdle() { // a client may have arrived just before the pause
					_ = o.hold.Release(ls.Ctx) // safe, since no client depends on the table
				}
				o.resume()
			}
			continue
		}
		return
	}
}

// pause stops the slot from applying entries and acknowledging renewals until resume is called. Only one caller at a
// time may pause the slot: a table in transit to another owner would become stale if a second caller resumed it. pause
// returns false if the slot is lost or ctx is done first.
func (o *ownedSlot) pause(ctx context.Context) bool {
	select {
	case o.pauseSem <- struct{}{}:
	case <-ctx.Done():
		return false
	}
	if o.hold.Err() != nil {
		<-o.pauseSem
		return false
	}
	o.log.Stop()
	return true
}

// resume undoes pause. If this replica no longer owns the slot, it shuts the table down instead.
func (o *ownedSlot) resume() {
	if o.hold.Err() == nil {
		o.log.Resume()
	} else {
		o.table.Manager.Fail(errs.ErrClosed)
	}
	<-o.pauseSem
}

// isIdle reports whether the slot has no connected clients and no locks in use.
func (o *ownedSlot) isIdle() (idle bool) {
	o.table.Groups[0].Machine.View(func(state lockfsm.View) { idle = state.Locks() == 0 })
	return idle && o.server.Links() == 0
}

// openSession opens the strict session that will own the slot, and returns the request for the slot's lock.
func (o *ownedSlot) openSession(ctx context.Context) (r session.AcquireArgs, err error) {
	opts := o.owner.local.Manager.SessionDefaults()
	opts.TTL, opts.Remote, opts.ClosesLast = limits.MinTTLElectionTimeouts*o.owner.local.ElectionTimeout, true, true
	// Open the session in the group of the slot's lock first. Otherwise that group might see the session's end as a
	// plain close, which frees a granted slot with no lock delay.
	opts.FirstLock = shard.SlotName(o.slot)
	o.session, err = o.owner.local.Manager.OpenSessionWith(ctx, opts)
	o.lockDelay = max(o.lockDelay, sessions.Lease(opts.TTL))
	r = session.AcquireArgs{Name: shard.SlotName(o.slot), Options: session.OptionsOf(nil)}
	r.Options.Delay = o.lockDelay
	return r, err
}

// acquireVacant acquires a slot that has no owner, and starts it with a table in which no lock is held.
func (o *ownedSlot) acquireVacant() (err error) {
	if o.owner.OwnerOf(o.slot) != 0 {
		return errNotOwner
	}
	ctx, cancel := o.owner.local.Clock.WithTimeout(o.owner.local.Ctx, 2*limits.MinTTLElectionTimeouts*o.owner.local.ElectionTimeout)
	defer cancel()
	waitCtx, cancelWait := context.WithCancel(ctx) // a shutdown does not wait for a lock delay
	defer cancelWait()
	defer context.AfterFunc(o.owner.leaveCtx, cancelWait)()
	table, err := o.owner.legacy.initialTable(waitCtx, o.slot)
	if err != nil {
		return err
	}
	r, err := o.openSession(waitCtx)
	if err != nil {
		return err
	}
	o.hold, _, err = o.session.AcquireInGroup(waitCtx, r, false)
	if held := (*locktype.HeldError)(nil); errors.As(err, &held) && len(held.Holders) == 0 {
		o.hold, _, err = o.session.AcquireInGroup(waitCtx, r, true) // wait out the lock delay: the lost owner's clients may still have leases
	}
	if err != nil {
		return err
	}
	return o.open(ctx, fmt.Sprintf("%s, %s, %s", o.owner.local.Cluster, r.Name, o.hold.Token()), table)
}

// open starts to serve the slot: it builds the state, its in-memory log and its servers. cluster is the name by which
// clients recognize this table. table is the snapshot to start from, or nil for an empty table.
func (o *ownedSlot) open(ctx context.Context, cluster string, table io.Reader) error {
	if err := o.reserveInitial(ctx); err != nil {
		return err
	}
	c := o.owner.local.Config
	c.ReplicaID, c.Cluster, c.Log = o.owner.local.ReplicaID(), cluster, c.Log.With("slot", o.slot)
	o.log = memlog.New(c.ReplicaID)
	state := local.New(proc.New(c), session.Config{Groups: 1}, o.log, local.Hooks{
		NoQuorum: func() error { return errs.ErrNoQuorum }, CheckState: o.tokens.checkCeiling, AdjustExpired: o.adjustExpired,
		PostponeExpiring: func(expiring []sessions.Expiry) []sessions.Expiry { return o.server.PostponeDormantExpiry(expiring) },
	})
	tenants := tenant.NewRegistry(state, shard.Slots)
	service := lockservice.NewSlot(state, tenants, o.hold.Remaining)
	srv := server.NewSlot(state, tenants, server.SlotConfig{Slot: o.slot, Log: o.log, Remaining: o.hold.Remaining, Forwarded: service.ServeForwarded})
	id := raft.Identity{Epoch: uint64(o.hold.Token())}
	if err := o.openLog(ctx, state.Groups[0], table, id.Epoch); err != nil {
		state.Abort()
		return err
	}
	state.SetIncarnation(id)
	o.table, o.server, o.service = state, srv, service
	state.Start()
	return state.Manager.Ready(ctx)
}

// openLog restores the table and starts this owner's log at the cluster's feature level (log format version).
func (o *ownedSlot) openLog(ctx context.Context, g *local.Group, table io.Reader, epoch uint64) error {
	self, fsm, level := o.owner.local.ReplicaID(), g.Machine, o.strictGroup().FeatureLevel()
	if table != nil {
		if err := fsm.Restore(0, table, o.owner.local.Ctx.Done()); err != nil {
			return err
		}
	}
	o.initTokens(fsm)
	g.OnLeader(self, 1)
	o.log.Start(fsm, func() (<-chan struct{}, error) { return o.admitEntry(fsm) })
	return o.log.Propose(ctx, wire.AppendEntryVersion(level, nil, &wire.Entry{Replica: self, Epoch: epoch}))
}

// adjustExpired adjusts what has expired in the slot with information from the strict tier: strict locks on fast names
// from before an upgrade, which prolong a lock delay; clients whose replica has restarted; and a higher feature level.
func (o *ownedSlot) adjustExpired(g *local.Group, due local.Expired) local.Expired {
	strict := o.strictGroup()
	due.Timers = o.owner.legacy.extendDelays(g, due.Timers)
	due.Sessions, due.IdleExpected = append(due.Sessions, restartedClients(g, strict)...), true
	if level := strict.FeatureLevel(); level > g.FeatureLevel() {
		due.Level = level
	}
	return due
}
