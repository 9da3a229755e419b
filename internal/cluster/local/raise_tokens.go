package local

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// RaiseTokens raises the token counter of each group to the clock, and makes the slots of the fast tier continue from there.
// See docs/design/tokens-and-backup.md, "An operator raises the counter".
func (r *Replica) RaiseTokens(ctx context.Context, audit locktype.Audit) error {
	if err := r.Manager.Ready(ctx); err != nil { // a pending restore must set the counter first
		return err
	}
	r.Sleep(session.MaxTokenAhead, ctx.Done()) // the clock passes the other cluster's tokens
	floor, err := r.commonTokenFloor(ctx)
	if err != nil {
		return err
	}
	err = proc.Parallel(r.Groups, func(g *Group) error {
		const nameInErrors = ""
		return g.Call(ctx, nameInErrors, wire.Command{Op: wire.AdvanceTokens, Extras: &wire.Extras{Token: floor}})
	})
	if err != nil {
		return err
	}
	r.Log.Warn("an operator has raised the fencing tokens", "token", floor)
	for slot := range shard.Slots {
		if err := r.revokeSlotUpTo(ctx, slot, floor, audit); err != nil {
			return err
		}
	}
	return nil
}

// commonTokenFloor returns the clock's token, or the highest token of any group if that is higher.
func (r *Replica) commonTokenFloor(ctx context.Context) (fencing.Token, error) {
	now := r.Clock.Now()
	if now.After(plausibleClockRange[1]) {
		return 0, fmt.Errorf("%w: the wall clock shows %s, and tokens can never be lowered again: set the clock", errs.ErrInvalid, now.Format(time.DateOnly))
	}
	floor := r.tokenAt(now)
	for _, g := range r.Groups {
		if err := g.Barrier(ctx); err != nil {
			return 0, err
		}
		if g.FeatureLevel() < wire.LevelForAdvanceTokens { // an older replica would halt at the entry
			return 0, fmt.Errorf("%w: raising tokens needs feature level %d: upgrade all replicas", errs.ErrFormat, wire.LevelForAdvanceTokens)
		}
		// A process that caches a lock uses tokens that the counter does not show yet.
		g.Machine.View(func(state lockfsm.View) { floor = max(floor, state.Token()+wire.TokensPerCachedLock) })
	}
	return floor, nil
}

// revokeSlotUpTo takes a slot from its owner, unless that owner's token is above floor. A slot's tokens continue from the
// token of its owner, so only a new owner has higher ones.
func (r *Replica) revokeSlotUpTo(ctx context.Context, slot int, floor fencing.Token, audit locktype.Audit) error {
	name := shard.SlotName(slot)
	g := r.GroupOf(name)
	var token fencing.Token
	g.Machine.View(func(state lockfsm.View) {
		if lock := state.Queue(name); lock != nil {
			for holder := range lock.Holders() {
				token = holder.Token
			}
		}
	})
	if token.IsZero() || token > floor {
		return nil
	}
	err := g.Call(ctx, name, wire.Command{Op: wire.Revoke, Name: name, Extras: &wire.Extras{Token: token, By: audit.By, Reason: audit.Reason}})
	if errors.Is(err, errs.ErrNotHeld) { // the slot has moved meanwhile
		return nil
	}
	return err
}
