package fast

import (
	"bytes"
	"context"
	"io"
	"slices"
	"sync/atomic"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// legacyLocks protects strict (Raft-replicated) locks on names under shard.FastPrefix, which were ordinary names until
// the cluster reached the feature level (log format version) LevelForFastTier. A slot (a partition of the fast tier) must not
// grant such a name until its strict lock has ended, and must then use higher fencing tokens. See
// docs/design/fast-tier.md, "Names from before the tier".
type legacyLocks struct {
	local   *local.Replica
	sealed  atomic.Bool // this replica has applied every strict grant of a fast name that a holder can have seen
	drained atomic.Bool // none of those strict locks remains
}

// seal ensures that no holder can see another strict grant of a fast name. It commits and applies a LevelForFastTier entry, a
// Reserve of zero tokens, in every group. An older replica halts at that entry, so it sees no later grant.
func (l *legacyLocks) seal(ctx context.Context) error {
	if l.sealed.Load() {
		return nil
	}
	err := proc.Parallel(l.local.Groups, func(g *local.Group) error {
		_, err := g.CallWithReply(ctx, shard.FastPrefix, wire.Command{Op: wire.ReserveTokens, Extras: &wire.Extras{}})
		return err
	})
	if err == nil {
		l.sealed.Store(true)
	}
	return err
}

// initialTable returns the snapshot from which a slot starts without a handover. It has a lock delay (a timer that
// blocks grants) on each of the slot's names that is still in use in the strict tier, and is nil if there are none.
// Tokens that the slot reserves afterwards exceed those of every group.
func (l *legacyLocks) initialTable(ctx context.Context, slot int) (io.Reader, error) {
	if err := l.seal(ctx); err != nil {
		return nil, err
	}
	names, err := l.namesInUse(ctx, slot)
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		return nil, l.advanceTokens(ctx, slot, 0)
	}
	l.local.Log.Info("fast names are delayed until their strict locks from before the upgrade end", "slot", slot, "locks", len(names))
	// Leave a margin: a lingering hold (one that its process caches for reuse) uses tokens that the counter does not
	// show yet, and each delay consumes one.
	if err := l.advanceTokens(ctx, slot, fencing.Token(wire.TokensPerCachedLock+len(names))); err != nil {
		return nil, err
	}
	return bytes.NewReader(lockfsm.DelayedSnapshot(names, l.local.ElectionTimeout)), nil
}

// prepareHandover is the counterpart of initialTable for a slot that is received in a handover. The received table
// already has the lock delays.
func (l *legacyLocks) prepareHandover(ctx context.Context, slot int) error {
	if err := l.seal(ctx); err != nil {
		return err
	}
	return l.advanceTokens(ctx, slot, 0)
}

// namesInUse returns the names of a slot that are in use in the strict tier.
func (l *legacyLocks) namesInUse(ctx context.Context, slot int) ([]string, error) {
	if l.drained.Load() { // skip the scan, which reads the name of every strict lock
		return nil, nil
	}
	names, err := l.local.Names(ctx, shard.FastPrefix)
	if err == nil && len(names) == 0 {
		l.drained.Store(true)
	}
	return slices.DeleteFunc(names, func(name string) bool { return shard.SlotOf(name) != slot }), err
}

// advanceTokens raises the token counter from which a slot reserves to at least margin above every group's counter.
func (l *legacyLocks) advanceTokens(ctx context.Context, slot int, margin fencing.Token) error {
	if l.local.Groups[0].FeatureLevel() < wire.LevelForAdvanceTokens { // a member would halt at the entry
		return nil
	}
	var floor, current fencing.Token
	slotGroup := l.local.GroupOf(shard.SlotName(slot))
	for _, g := range l.local.Groups {
		g.Machine.View(func(state lockfsm.View) {
			floor = max(floor, state.Token()+margin)
			if g == slotGroup {
				current = state.Token()
			}
		})
	}
	if current >= floor {
		return nil
	}
	return slotGroup.Call(ctx, shard.SlotName(slot), wire.Command{Op: wire.AdvanceTokens, Extras: &wire.Extras{Token: floor}})
}

// inUse reports whether the strict tier has a hold, a waiter or a lock delay on a name.
func (l *legacyLocks) inUse(name string) (used bool) {
	l.local.GroupOf(name).Machine.View(func(state lockfsm.View) { used = state.Queue(name) != nil })
	return used
}

// extendDelays takes the due timers of a slot and returns those that may fire. It postpones each lock delay whose name
// is still in use in the strict tier.
func (l *legacyLocks) extendDelays(slot *local.Group, due []lockfsm.TimerID) []lockfsm.TimerID {
	return slices.DeleteFunc(due, func(id lockfsm.TimerID) bool {
		var name string
		slot.Machine.View(func(state lockfsm.View) { name = state.DelayedName(id) })
		if name == "" || !l.inUse(name) {
			return false
		}
		slot.Postpone(id, l.local.ElectionTimeout)
		return true
	})
}
