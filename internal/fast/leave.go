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

// Leave releases what this process has in the tier. It returns nil once all of that is released, or lost with its slot.
func (t *Tier) Leave(ctx context.Context) error {
	t.refuseClients()
	return inEachSlot(func(slot int) error { return t.release(ctx, slot) })
}

// Leave is Tier.Leave, and also hands this replica's slots over.
func (t *Owner) Leave(ctx context.Context) error {
	t.refuseClients() // from here on, own takes no further slot
	t.mu.Lock()
	owned := t.owned
	t.mu.Unlock()
	return inEachSlot(func(slot int) error {
		err := t.release(ctx, slot)
		if o := owned[slot]; o != nil {
			err = errors.Join(err, o.leave(ctx))
		}
		return err
	})
}

// inEachSlot runs for all slots at once, so that a dead owner delays no other slot.
func inEachSlot(do func(slot int) error) error {
	var failed [shard.Slots]error
	var all sync.WaitGroup
	for slot := range failed {
		all.Go(func() {
			if err := do(slot); err != nil {
				failed[slot] = fmt.Errorf("slot %d of the fast tier: %w", slot, err)
			}
		})
	}
	all.Wait()
	return errors.Join(failed[:]...)
}

func (t *Tier) refuseClients() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.beginLeave()
}

// release closes this process's client of a slot.
func (t *Tier) release(ctx context.Context, slot int) error {
	c := t.using[slot].Load()
	if c == nil {
		return nil
	}
	defer c.Manager.Close()
	released := func() bool {
		holds, waits := c.Manager.InUse()
		return holds+waits == 0
	}
	_, err := c.Manager.CloseSessions(ctx, func(ctx context.Context, lapsed func() bool) bool {
		for t.holder.Sleep(t.holder.ElectionTimeout, ctx.Done()) && ctx.Err() == nil {
			if released() || lapsed() || t.vacant(ctx, slot) {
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

// vacant reports whether the log shows no owner of a slot. A hand-over leaves no such gap, so the table is lost.
func (t *Tier) vacant(ctx context.Context, slot int) bool {
	ctx, cancel := t.holder.Clock.WithTimeout(ctx, t.holder.ElectionTimeout)
	defer cancel()
	slots, err := t.slotOwners(ctx)
	return err == nil && slots[slot].Owner == 0
}

// leave hands the slot over. It returns an error if it gives up, and others lose their locks by that alone.
func (o *ownedSlot) leave(ctx context.Context) error {
	select {
	case <-o.settled: // the slot may be on its way here
	case <-ctx.Done():
	}
	if !proc.IsClosed(o.settled) {
		return fmt.Errorf("not handed over: %w", ctx.Err())
	}
	if o.err != nil {
		return nil
	}
	err := o.findHeir(ctx)
	if o.hold.Err() != nil {
		o.stop(ctx) // fails, but only once a concurrent hand-over has sent its confirmation
	}
	locks := 0
	o.table.Groups[0].Machine.View(func(state lockfsm.View) { locks = state.Locks() })
	if err == nil || locks == 0 {
		return nil
	}
	return fmt.Errorf("not handed over, so its locks are lost (%d in use): %w", locks, err)
}

// findHeir offers the slot to the other replicas in turn, round after round: one may be starting, or the log without a leader. It
// returns nil without an heir if a fault has lost the slot, or if it would be, since no majority remains.
func (o *ownedSlot) findHeir(ctx context.Context) (err error) {
	ls := o.t.local
	for begun := ls.Age(); ; ls.Sleep(ls.ElectionTimeout/8, ctx.Done(), o.hold.Done()) {
		remaining, reached := 0, false
		for _, id := range o.t.order(o.slot) {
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
		majority := 2*remaining > len(ls.Engine(0).Members())
		overdue := ls.Age()-begun >= 2*limits.MinTTLElections*ls.ElectionTimeout
		switch {
		case !majority && (overdue || !reached):
			return nil
		case overdue:
			return err
		}
	}
}
