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
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
)

// Leave releases this process's fast locks at shutdown. It returns nil once each lock is released, or is lost because
// its slot (a partition of the fast tier, held in one replica's memory) has lost its owner.
func (t *Tier) Leave(ctx context.Context) error {
	t.startLeaving()
	return forEachSlot(func(slot int) error { return t.closeClient(ctx, slot) })
}

// Leave releases this process's fast locks like Tier.Leave, and also hands its slots over to other replicas.
func (ow *Owner) Leave(ctx context.Context) error {
	ow.startLeaving() // from here on, ensureOwned acquires no more slots
	ow.mu.Lock()
	owned := ow.owned
	ow.mu.Unlock()
	return forEachSlot(func(slot int) error {
		err := ow.closeClient(ctx, slot)
		if o := owned[slot]; o != nil {
			err = errors.Join(err, o.leave(ctx))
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

func (t *Tier) startLeaving() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cancelLeaveCtx()
}

// closeClient releases this process's locks in a slot and closes the slot's client.
func (t *Tier) closeClient(ctx context.Context, slot int) error {
	c := t.slotClients[slot].Load()
	if c == nil {
		return nil
	}
	defer c.Manager.Close()
	released := func() bool {
		holds, waits := c.Manager.InUse()
		return holds+waits == 0
	}
	_, err := c.Manager.CloseSessions(ctx, func(ctx context.Context, expired func() bool) bool {
		for t.manager.Sleep(t.manager.ElectionTimeout, ctx.Done()) && ctx.Err() == nil {
			if released() || expired() || t.isVacant(ctx, slot) {
				return true
			}
		}
		return false
	}, nil)
	if released() { // an empty session may be left to expire
		return nil
	}
	return err
}

// isVacant reports whether the strict (Raft-replicated) tier shows no owner for a slot. A handover leaves no such gap,
// so a vacant slot has lost its lock table.
func (t *Tier) isVacant(ctx context.Context, slot int) bool {
	ctx, cancel := t.manager.Clock.WithTimeout(ctx, t.manager.ElectionTimeout)
	defer cancel()
	slots, err := t.slotOwners(ctx)
	return err == nil && slots[slot].Owner == 0
}

// leave hands the slot over at shutdown. It returns an error only if the handover fails and other processes lose locks
// that they would otherwise have kept.
func (o *ownedSlot) leave(ctx context.Context) error {
	select {
	case <-o.acquireDone: // this replica may still be acquiring the slot
	case <-ctx.Done():
	}
	if !proc.IsClosed(o.acquireDone) {
		return fmt.Errorf("not handed over: %w", ctx.Err())
	}
	if o.err != nil {
		return nil
	}
	err := o.handOverToAny(ctx)
	if o.hold.Err() != nil {
		o.pause(ctx) // fails, but first waits for a concurrent handover to send its confirmation
	}
	locks := 0
	o.table.Groups[0].Machine.View(func(state lockfsm.View) { locks = state.Locks() })
	if err == nil || locks == 0 {
		return nil
	}
	return fmt.Errorf("not handed over, so its locks are lost (%d in use): %w", locks, err)
}

// handOverToAny offers the slot to each other replica in turn. It repeats the round, since a replica may be starting or
// Raft may have no leader. It also returns nil without a handover if the slot was lost to a fault, or will be lost
// anyway because no quorum remains.
func (o *ownedSlot) handOverToAny(ctx context.Context) (err error) {
	ls := o.owner.local
	for start := ls.Uptime(); ; ls.Sleep(ls.ElectionTimeout/8, ctx.Done(), o.hold.Done()) {
		remaining, reached := 0, false
		for _, id := range o.owner.candidates(o.slot) {
			if id == ls.ReplicaID() {
				continue
			}
			switch err = o.handOver(ctx, id); {
			case errors.Is(err, errUnconfirmed) && o.hold.Err() != nil:
				return fmt.Errorf("replica %d: %w", id, err)
			case err == nil, o.hold.Err() != nil:
				return nil
			}
			ls.Log.Debug("slot not handed over", "slot", o.slot, "to", id, "err", err)
			if !errors.Is(err, errDeclined) {
				remaining, reached = remaining+1, reached || !errors.Is(err, errUnreachable)
			}
			if err = fmt.Errorf("replica %d: %w", id, err); ctx.Err() != nil {
				return errs.WithContext(err, ctx.Err())
			}
		}
		hasQuorum := 2*remaining > len(ls.Engine(0).Members())
		timedOut := ls.Uptime()-start >= 2*limits.MinTTLElectionTimeouts*ls.ElectionTimeout
		switch {
		case !hasQuorum && (timedOut || !reached):
			return nil
		case timedOut:
			return err
		}
	}
}
