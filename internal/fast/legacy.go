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

// legacyLocks carries over what the strict tier has of names under shard.FastPrefix, which were ordinary names before
// FastLevel. The argument is in docs/design/fast-tier.md, "Names from before the tier".
type legacyLocks struct {
	local   *local.Replica
	sealed  atomic.Bool // this replica has applied every strict grant of a fast name that a holder can have seen
	drained atomic.Bool // and none of them is left
}

// seal applies an entry of FastLevel in every group. An older replica halts there, so it sees no later grant.
func (l *legacyLocks) seal(ctx context.Context) error {
	if l.sealed.Load() {
		return nil
	}
	err := proc.Parallel(l.local.Groups, func(g *local.Group) error {
		_, err := g.Exchange(ctx, shard.FastPrefix, wire.Command{Op: wire.Reserve, Extras: &wire.Extras{}})
		return err
	})
	if err == nil {
		l.sealed.Store(true)
	}
	return err
}

// firstTable returns the table with which a slot begins if it inherits none: a lock delay on each of its names that the
// strict tier still has, or nil. Tokens that the slot reserves afterwards are above those of every group.
func (l *legacyLocks) firstTable(ctx context.Context, slot int) (io.Reader, error) {
	if err := l.seal(ctx); err != nil {
		return nil, err
	}
	names, err := l.names(ctx, slot)
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		return nil, l.advanceTokens(ctx, slot, 0)
	}
	l.local.Log.Info("fast names are delayed until their strict locks from before the upgrade end", "slot", slot, "locks", len(names))
	// A lingering hold uses tokens that the counter does not show yet, and each delay takes a number.
	if err := l.advanceTokens(ctx, slot, fencing.Token(wire.LingerBlock+len(names))); err != nil {
		return nil, err
	}
	return bytes.NewReader(lockfsm.DelayedSnapshot(names, l.local.ElectionTimeout)), nil
}

// prepareHandOver is firstTable for a slot that inherits its table, and the lock delays with it.
func (l *legacyLocks) prepareHandOver(ctx context.Context, slot int) error {
	if err := l.seal(ctx); err != nil {
		return err
	}
	return l.advanceTokens(ctx, slot, 0)
}

// names returns the names of a slot that are in use in the strict tier.
func (l *legacyLocks) names(ctx context.Context, slot int) ([]string, error) {
	if l.drained.Load() { // the scan reads the name of every strict lock
		return nil, nil
	}
	names, err := l.local.Names(ctx, shard.FastPrefix)
	if err == nil && len(names) == 0 {
		l.drained.Store(true)
	}
	return slices.DeleteFunc(names, func(name string) bool { return shard.SlotOf(name) != slot }), err
}

// advanceTokens raises the counter from which a slot reserves to margin above the counter of every group.
func (l *legacyLocks) advanceTokens(ctx context.Context, slot int, margin fencing.Token) error {
	if l.local.Groups[0].Level() < wire.AdvanceLevel { // a member would halt at the entry
		return nil
	}
	var floor, current fencing.Token
	own := l.local.GroupOf(shard.SlotName(slot))
	for _, g := range l.local.Groups {
		g.Machine.View(func(state lockfsm.View) {
			floor = max(floor, state.Token()+margin)
			if g == own {
				current = state.Token()
			}
		})
	}
	if current >= floor {
		return nil
	}
	return own.Call(ctx, shard.SlotName(slot), wire.Command{Op: wire.Advance, Extras: &wire.Extras{Token: floor}})
}

// inUse reports whether the strict tier has a hold, a waiter or a lock delay on a name.
func (l *legacyLocks) inUse(name string) (used bool) {
	l.local.GroupOf(name).Machine.View(func(state lockfsm.View) { used = state.Queue(name) != nil })
	return used
}

// extendDelays postpones the lock delays of a slot on names that the strict tier still has, and returns the rest of due.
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
