package fast

import (
	"bytes"
	"context"
	"io"
	"slices"
	"sync/atomic"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// legacyLocks protects strict (Raft-replicated) locks on names under shard.FastPrefix, which were ordinary names below
// feature level 8. A slot (a partition of the fast tier) must not grant such a name until its strict lock has ended, and
// must then use higher fencing tokens. See docs/design/fast-tier.md, "Names from before the tier".
//
// A replica knows all such locks once it is ready. It has then applied its Boot entry in every group, and a release that
// grants such locks halts at that entry.
type legacyLocks struct {
	replica *local.Replica
	drained atomic.Bool // none of those strict locks remains
}

// initialSnapshot returns the snapshot of the lock table with which a slot starts if no previous owner hands a table
// over. The table has a lock delay (a timer that blocks grants) on each of the slot's names that is still in use in the
// strict tier. The snapshot is nil if there is no such name. Tokens that the slot reserves afterwards exceed those of
// every group.
func (l *legacyLocks) initialSnapshot(ctx context.Context, slot int) (io.Reader, error) {
	if err := l.replica.Manager.Ready(ctx); err != nil {
		return nil, err
	}
	names, err := l.namesInUse(ctx, slot)
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		return nil, l.advanceTokens(ctx, slot, 0 /* margin */)
	}
	l.replica.Log.Info("fast names are delayed until their strict locks from before the upgrade end", "slot", slot, "locks", len(names))
	// Leave a margin for tokens that the counter does not show yet. A process may cache a lock after releasing it, and
	// reacquire it locally with up to TokensPerCachedLock tokens. Each lock delay also takes its ID from the token
	// counter.
	if err := l.advanceTokens(ctx, slot, fencing.Token(wire.TokensPerCachedLock+len(names))); err != nil {
		return nil, err
	}
	return bytes.NewReader(lockfsm.SnapshotWithLockDelays(names, l.replica.ElectionTimeout)), nil
}

// prepareHandover is the counterpart of initialSnapshot for a slot that is received in a handover. The received table
// already has the lock delays.
func (l *legacyLocks) prepareHandover(ctx context.Context, slot int) error {
	if err := l.replica.Manager.Ready(ctx); err != nil {
		return err
	}
	return l.advanceTokens(ctx, slot, 0 /* margin */)
}

// namesInUse returns the names of a slot that are in use in the strict tier.
func (l *legacyLocks) namesInUse(ctx context.Context, slot int) ([]string, error) {
	if l.drained.Load() { // skip the scan, which reads the name of every strict lock
		return nil, nil
	}
	names, err := l.replica.Names(ctx, shard.FastPrefix)
	if err == nil && len(names) == 0 {
		l.drained.Store(true)
	}
	return slices.DeleteFunc(names, func(name string) bool { return shard.SlotOf(name) != slot }), err
}

// advanceTokens raises the token counter from which a slot reserves to at least margin above every group's counter. A
// replica owns a slot by holding the strict lock shard.SlotName(slot), and reserves tokens in that lock's group.
func (l *legacyLocks) advanceTokens(ctx context.Context, slot int, margin fencing.Token) error {
	var floor, current fencing.Token
	ownershipGroup := l.replica.GroupOf(shard.SlotName(slot))
	for _, g := range l.replica.Groups {
		g.Machine.View(func(state lockfsm.View) {
			floor = max(floor, state.Token()+margin)
			if g == ownershipGroup {
				current = state.Token()
			}
		})
	}
	if current >= floor {
		return nil
	}
	return ownershipGroup.Call(ctx, shard.SlotName(slot), wire.Command{Op: wire.AdvanceTokens, Extras: &wire.Extras{Token: floor}})
}

// inUse reports whether the strict tier has a hold, a waiter or a lock delay on a name.
func (l *legacyLocks) inUse(name string) (used bool) {
	l.replica.GroupOf(name).Machine.View(func(state lockfsm.View) { used = state.Queue(name) != nil })
	return used
}

// extendDelays takes the due timers of a slot's in-memory table and returns those that may fire. It postpones each lock
// delay whose name is still in use in the strict tier.
func (l *legacyLocks) extendDelays(slotTable *local.Group, due []lockfsm.TimerID) []lockfsm.TimerID {
	return slices.DeleteFunc(due, func(id lockfsm.TimerID) bool {
		var name string
		slotTable.Machine.View(func(state lockfsm.View) { name = state.DelayedName(id) })
		if name == "" || !l.inUse(name) {
			return false
		}
		slotTable.Postpone(id, l.replica.ElectionTimeout)
		return true
	})
}
