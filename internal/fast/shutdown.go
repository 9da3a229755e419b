package fast

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// Shutdown releases this process's fast locks. It returns nil once each lock is released, or is lost because
// its slot (a partition of the fast tier, held in one replica's memory) has lost its owner.
func (t *Tier) Shutdown(ctx context.Context) error {
	t.startShutdown()
	return forEachSlot(func(slot int) error { return t.closeClient(ctx, slot) })
}

// Shutdown releases this process's fast locks like Tier.Shutdown, and also hands its slots over to other replicas.
func (rt *ReplicaTier) Shutdown(ctx context.Context) error {
	return rt.leave(ctx, 0 /* removedVoters */)
}

// Drain is Shutdown for a replica that votes until it is removed. The others then need a quorum only among themselves.
func (rt *ReplicaTier) Drain(ctx context.Context) error { return rt.leave(ctx, 1 /* removedVoters */) }

// leave implements Shutdown and Drain. removedVoters is the number by which the voters shrink when this replica stops.
func (rt *ReplicaTier) leave(ctx context.Context, removedVoters int) error {
	rt.startShutdown() // from here on, ensureOwned acquires no more slots
	rt.mu.Lock()
	owned := rt.owned
	rt.mu.Unlock()
	return forEachSlot(func(slot int) error {
		err := rt.closeClient(ctx, slot)
		if o := owned[slot]; o != nil {
			err = errors.Join(err, o.handOverAtShutdown(ctx, removedVoters))
		}
		return err
	})
}

// forEachSlot calls fn for all slots concurrently, so that a dead owner delays no other slot.
func forEachSlot(fn func(slot int) error) error {
	var slotErrs [shard.Slots]error
	var wg sync.WaitGroup
	for slot := range slotErrs {
		wg.Go(func() {
			if err := fn(slot); err != nil {
				slotErrs[slot] = fmt.Errorf("slot %d of the fast tier: %w", slot, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(slotErrs[:]...)
}

func (t *Tier) startShutdown() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.signalShutdown()
}

// closeClient releases this process's locks in a slot and closes the slot's client.
func (t *Tier) closeClient(ctx context.Context, slot int) error {
	c := t.slotClients[slot].Load()
	if c == nil {
		return nil
	}
	defer c.Manager.Close()
	c.RetryNow() // the owner may have granted an unanswered open
	released := func() bool {
		holds, waits := c.Manager.InUse()
		return holds+waits == 0 || c.Manager.ID() == protocol.ProvisionalID // no owner has answered, so no caller has a lock
	}
	// The callback returns true to stop waiting for the owner's confirmation: nothing is left to release, or the locks
	// are lost anyway.
	_, err := c.Manager.CloseSessions(ctx, func(ctx context.Context, sessionsExpired func() bool) bool {
		// Later polls are more frequent, since the client's next redial ends a vacancy.
		m := t.strictManager
		for wait := m.ElectionTimeout; m.Sleep(wait, ctx.Done()) && ctx.Err() == nil; wait = m.ElectionTimeout / 4 {
			if released() || sessionsExpired() || t.isVacant(ctx, slot) {
				return true
			}
		}
		return false
	}, nil /* the hook with which the strict tier's session manager shuts down the fast tier; not needed here */)
	if released() { // an empty session may be left to expire
		return nil
	}
	return err
}

// isVacant reports whether the strict (Raft-replicated) tier shows no owner for a slot. A handover leaves no such gap,
// so a vacant slot has lost its lock table.
func (t *Tier) isVacant(ctx context.Context, slot int) bool {
	ctx, cancel := t.strictManager.Clock.WithTimeout(ctx, t.strictManager.ElectionTimeout)
	defer cancel()
	slots, err := t.slotOwners(ctx)
	return err == nil && slots[slot].Owner == 0
}

// handOverAtShutdown tries to pass the slot to another replica. It returns an error only if the handover fails and
// other processes lose locks that they would otherwise have kept.
func (o *ownedSlot) handOverAtShutdown(ctx context.Context, removedVoters int) error {
	select {
	case <-o.acquireDone: // this replica may still be acquiring the slot
	case <-ctx.Done():
	}
	if !proc.IsClosed(o.acquireDone) {
		return fmt.Errorf("not handed over: %w", ctx.Err())
	}
	if o.acquireErr != nil { // this replica never owned the slot
		return nil
	}
	o.awaitHandoverTurn(ctx)
	err := o.handOverToAny(ctx, removedVoters)
	if o.ownership.Err() != nil {
		// This replica no longer holds the lock that confers ownership. A concurrent handover may have passed it on,
		// but not yet sent the confirmation to the new owner. Call o.pause only to wait for that handover: the call
		// blocks until the handover is done. The call always fails once ownership is lost, so it needs no matching
		// o.resume.
		o.pause(ctx)
	}
	locks := o.locksInUse()
	if err == nil || locks == 0 {
		return nil
	}
	return fmt.Errorf("not handed over, so its locks are lost (%d in use): %w", locks, err)
}

// handOverToAny offers the slot to each other replica in turn. It repeats the round, since a replica may be starting or
// Raft may have no leader. It also returns nil without a handover if the slot was lost to a fault, or will be lost
// anyway because no quorum remains.
func (o *ownedSlot) handOverToAny(ctx context.Context, removedVoters int) (err error) {
	replica := o.tier.replica
	for start := replica.Uptime(); ; replica.Sleep(replica.ElectionTimeout/8, ctx.Done(), o.ownership.Done()) {
		staying, reached := 0, false // how many replicas are not known to be shutting down, and whether any of them responded
		for _, id := range o.tier.candidates() {
			if id == replica.ReplicaID() {
				continue
			}
			switch err = o.handOver(ctx, id, protocol.FrameHandover); {
			case errors.Is(err, errUnconfirmed) && o.ownership.Err() != nil:
				return fmt.Errorf("replica %d: %w", id, err)
			case err == nil, o.ownership.Err() != nil:
				return nil
			}
			replica.Log.Debug("slot not handed over", "slot", o.slot, "to", id, "err", err)
			if !errors.Is(err, errTargetShuttingDown) {
				staying, reached = staying+1, reached || !errors.Is(err, errUnreachable)
			}
			if err = fmt.Errorf("replica %d: %w", id, err); ctx.Err() != nil {
				return errs.WithContext(err, ctx.Err())
			}
		}
		hasQuorum := 2*staying > len(replica.Engine(shard.FirstGroup).Members())-removedVoters
		minSessionTTL := limits.MinTTLElectionTimeouts * replica.ElectionTimeout
		timedOut := replica.Uptime()-start >= 2*minSessionTTL
		switch {
		case !hasQuorum && (timedOut || !reached):
			return nil
		case timedOut:
			return err
		}
	}
}
