package fast

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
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
	tier        *ReplicaTier // manages all slots of this replica
	slot        int
	acquireDone chan struct{} // closed when the attempt to acquire the slot has finished
	acquireErr  error         // why the attempt failed; valid once acquireDone is closed

	lockDelay time.Duration    // lock delay of the slot's lock; outlasts all leases from this and earlier owners
	session   *session.Session // strict session that holds the slot's lock
	ownership *session.Hold    // hold on the slot's lock
	log       *memlog.Log
	table     *local.State      // the slot's lock table, run like a one-replica cluster; nil until open has built it
	server    *server.Slot      // serves the slot's Go clients
	service   *lockservice.Slot // handles calls of the lock service, which serves clients in other languages

	pauseSem         chan struct{} // semaphore, held while the slot is paused
	shortLeasesUntil atomic.Int64  // uptime by which the callers that got a short lease renew it
	handoverFailures int           // failed attempts of tryHandOver
	handoverRetryAt  time.Duration // uptime before which tryHandOver is not called again

	tokens tokenReservation // the fencing tokens that this replica has reserved for the slot in the strict tier
}

// strictGroup returns the Raft group that stores the slot's lock.
func (o *ownedSlot) strictGroup() *local.Group { return o.tier.replica.GroupOf(shard.SlotName(o.slot)) }

// run becomes the owner by calling acquire, keeps the slot for as long as it can, and then cleans up.
func (o *ownedSlot) run(acquire func(*ownedSlot) error) {
	rt, replica := o.tier, o.tier.replica
	o.acquireErr = acquire(o)
	close(o.acquireDone)
	if o.acquireErr == nil {
		replica.Log.Debug("owns a slot of the fast tier", "slot", o.slot)
		rt.numOwned.Add(1)
		o.maintain()
		rt.numOwned.Add(-1)
		if cause := cmp.Or(o.ownership.Err(), o.table.Err()); errors.Is(cause, errs.ErrNotHeld) { // it was handed over or released
			replica.Log.Debug("no longer owns the slot", "slot", o.slot)
		} else {
			replica.Log.Info("no longer owns the slot", "slot", o.slot, "err", cause)
		}
	}
	if o.table != nil {
		_ = o.table.Manager.Close()
	}
	rt.mu.Lock()
	rt.owned[o.slot] = nil
	rt.mu.Unlock()
	if o.session != nil { // if the session still holds the slot's lock, closing it starts the lock delay; see prepareAcquire
		ctx, cancel := replica.Clock.WithTimeout(replica.Ctx, replica.ElectionTimeout)
		defer cancel()
		_ = o.session.Close(ctx)
	}
}

// maintain blocks until this replica stops owning the slot. Meanwhile it releases the slot if it is idle, and hands it
// over if another replica is a better owner.
func (o *ownedSlot) maintain() {
	replica := o.tier.replica
	idleTicker := replica.Clock.Ticker(limits.SlotIdleElectionTimeouts * replica.ElectionTimeout)
	defer idleTicker.Stop()
	for {
		select {
		case <-o.ownership.Done():
		case <-o.table.Ctx.Done():
		case <-replica.Ctx.Done():
		case <-o.tier.monitor.Delays.SlowSignal.Wait(): // this replica is much slower than another
			o.maybeHandOverToFaster()
			continue
		case <-o.tier.monitor.Newcomers.SelfSignal.Wait():
			o.maybeHandOverToProven()
			continue
		case <-idleTicker.C:
			if !o.isIdle() {
				o.maybeConsolidate()
			} else if o.pause(replica.Ctx) {
				if o.isIdle() { // a client may have arrived just before the pause
					_ = o.ownership.Release(replica.Ctx) // safe, since no client depends on the table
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
	if o.ownership.Err() != nil {
		<-o.pauseSem
		return false
	}
	o.log.Pause()
	return true
}

// resume undoes pause. If this replica no longer owns the slot, it shuts the table down instead.
func (o *ownedSlot) resume() {
	if o.ownership.Err() == nil {
		o.log.Resume()
	} else {
		o.table.Manager.Fail(errs.ErrClosed)
	}
	<-o.pauseSem
}

// isIdle reports whether the slot has no connected clients and no locks in use.
func (o *ownedSlot) isIdle() bool { return o.locksInUse() == 0 && o.server.Links() == 0 }

func (o *ownedSlot) locksInUse() (locks int) {
	o.table.Groups[0].Machine.View(func(state lockfsm.View) { locks = state.Locks() })
	return locks
}

// sessionTTL returns the TTL of the strict session that owns the slot.
func (o *ownedSlot) sessionTTL() time.Duration {
	return limits.MinTTLElectionTimeouts * o.tier.replica.ElectionTimeout
}

// prepareAcquire opens the strict session that will own the slot, and returns the request for the slot's lock.
func (o *ownedSlot) prepareAcquire(ctx context.Context) (request session.AcquireArgs, err error) {
	opts := o.tier.replica.Manager.SessionDefaults()
	// Remote declares that other processes depend on the session's lock, so the lock delay applies even if the session
	// is closed normally. ClosesLast keeps the session open at shutdown until the slot has been handed over.
	opts.TTL, opts.Remote, opts.ClosesLast = o.sessionTTL(), true, true
	// A session opens in one Raft group at first, and in others on demand. Make the first one the group of the slot's
	// lock. Otherwise the lock could be granted before this process has seen the session open in the lock's group.
	// Remote takes effect only after that, so a session that ended in between would free the slot with no lock delay.
	opts.FirstLock = shard.SlotName(o.slot)
	o.session, err = o.tier.replica.Manager.OpenSessionWith(ctx, opts)
	o.lockDelay = max(o.lockDelay, sessions.Lease(opts.TTL))
	request = session.AcquireArgs{Name: shard.SlotName(o.slot), Options: session.OptionsOf(nil /* the defaults */)}
	request.Options.Delay = o.lockDelay
	return request, err
}

// acquireVacant acquires a slot that has no owner, and starts it with a table in which no lock is held.
func (o *ownedSlot) acquireVacant() (err error) {
	if o.tier.OwnerOf(o.slot) != 0 {
		return errNotOwner
	}
	ctx, cancel := o.tier.replica.Clock.WithTimeout(o.tier.replica.Ctx, 2*limits.MinTTLElectionTimeouts*o.tier.replica.ElectionTimeout)
	defer cancel()
	waitCtx, cancelWait := context.WithCancel(ctx) // a shutdown does not wait for a lock delay
	defer cancelWait()
	defer context.AfterFunc(o.tier.shutdownCtx, cancelWait)()
	snapshot, err := o.tier.legacyStrictLocks.initialSnapshot(waitCtx, o.slot)
	if err != nil {
		return err
	}
	request, err := o.prepareAcquire(waitCtx)
	if err != nil {
		return err
	}
	o.ownership, _, err = o.session.AcquireInGroup(waitCtx, request, false /* wait */)
	if held := (*locktype.HeldError)(nil); errors.As(err, &held) && len(held.Holders) == 0 {
		// The lock has no holder, so it is in its lock delay. Wait that out: the lost owner's clients may still have
		// leases. If another candidate gets the slot, give up, so that the clients that wait here move on.
		o.tier.cancelWhen(waitCtx, cancelWait, o.isOwnedElsewhere)
		o.ownership, _, err = o.session.AcquireInGroup(waitCtx, request, true /* wait */)
	}
	if err != nil {
		return err
	}
	return o.open(ctx, fmt.Sprintf("%s, %s, %s", o.tier.replica.Cluster, request.Name, o.ownership.Token()), snapshot)
}

func (o *ownedSlot) isOwnedElsewhere() bool {
	owner := o.tier.OwnerOf(o.slot)
	return owner != 0 && owner != o.tier.replica.ReplicaID()
}

// open starts to serve the slot: it builds the lock table, its in-memory log and its servers. Clients recognize the
// table by tableName, which takes the place of a cluster name. snapshot is the table's initial content, or nil for an
// empty table.
func (o *ownedSlot) open(ctx context.Context, tableName string, snapshot io.Reader) error {
	if err := o.reserveInitialTokens(ctx); err != nil {
		return err
	}
	c := o.tier.replica.Config
	c.ReplicaID, c.Cluster, c.Log = o.tier.replica.ReplicaID(), tableName, c.Log.With("slot", o.slot)
	o.log = memlog.New(c.ReplicaID)
	table := local.New(proc.New(c), session.Config{Groups: 1}, o.log, local.Hooks{
		NoQuorum: func() error { return errs.ErrNoQuorum }, CheckState: o.tokens.checkWithinReservation, AdjustExpired: o.adjustExpired,
		// A dormant client is connected but holds nothing, and need not renew its lease.
		PostponeExpiring: func(expiring []sessions.Expiry) []sessions.Expiry { return o.server.PostponeDormantExpiry(expiring) },
	})
	tenants := tenant.NewRegistry(table, shard.Slots) // the limits of each tenant (group of clients) are divided among the slots
	service := lockservice.NewSlot(table, tenants, o.leaseForService)
	srv := server.NewSlot(table, tenants, server.SlotConfig{
		Slot: o.slot, Log: o.log, ServeForwarded: service.ServeForwarded,
		Remaining: o.leaseForClient, Renew: o.strictGroup().RenewEarly, FullLease: sessions.Trust(o.sessionTTL()),
	})
	id := raft.Identity{Epoch: uint64(o.ownership.Token())}
	if err := o.openLog(ctx, table.Groups[0], snapshot, id.Epoch); err != nil {
		table.Abort()
		return err
	}
	table.SetIncarnation(id)
	o.table, o.server, o.service = table, srv, service
	table.Start()
	return table.Manager.Ready(ctx)
}

// openLog restores the table and starts this owner's log at the cluster's feature level (log format version).
func (o *ownedSlot) openLog(ctx context.Context, g *local.Group, snapshot io.Reader, epoch uint64) error {
	self, fsm, level := o.tier.replica.ReplicaID(), g.Machine, o.strictGroup().FeatureLevel()
	if snapshot != nil {
		if err := fsm.Restore(0 /* log index */, snapshot, o.tier.replica.Ctx.Done()); err != nil {
			return err
		}
	}
	o.initTokens(fsm)
	g.OnLeader(self, 1 /* term */) // an in-memory log has no elections
	o.log.Start(fsm, func() (<-chan struct{}, error) { return o.ensureTokensForEntry(fsm) })
	// The first entry is empty. Encoding it in the given version sets the table's feature level.
	return o.log.Propose(ctx, wire.AppendEntryWithMinVersion(level, nil /* buffer */, &wire.Entry{Replica: self, Epoch: epoch}))
}

// adjustExpired is called before the table proposes its due timers and session expiries. It amends them with
// information from the strict tier:
//
//   - It prolongs the lock delay on a name that still has a strict lock from before the upgrade to the fast tier.
//   - It expires the clients that ran in a replica's process, once that replica has restarted.
//   - It raises the slot's feature level to that of the cluster.
func (o *ownedSlot) adjustExpired(g *local.Group, due local.Expired) local.Expired {
	strict := o.strictGroup()
	due.Timers = o.tier.legacyStrictLocks.extendDelays(g, due.Timers)
	// Sessions without locks expire routinely in a slot, so QuietIfIdle suppresses the log message for those that
	// neither hold nor wait for a lock.
	due.Sessions, due.QuietIfIdle = append(due.Sessions, restartedClients(g, strict)...), true
	if level := strict.FeatureLevel(); level > g.FeatureLevel() {
		due.UpgradeToLevel = level
	}
	return due
}
