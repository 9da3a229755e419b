package local

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// RaiseTokens raises the token counter of each group to the clock, and returns that floor. It makes cached locks and the slots
// of the fast tier continue from there. clockLead returns by how much this process's wall clock is known to be ahead.
// See docs/design/tokens-and-backup.md, "An operator raises the counter".
func (r *Replica) RaiseTokens(ctx context.Context, audit locktype.Audit, clockLead func() time.Duration) (fencing.Token, error) {
	if err := r.Manager.Ready(ctx); err != nil { // a pending restore must set the counter first
		return 0, err
	}
	r.Sleep(session.MaxTokenAhead, ctx.Done()) // the clock passes the other cluster's tokens
	floor, err := r.commonTokenFloor(ctx, r.Clock.Now().Add(-clockLead()))
	if err != nil {
		return 0, err
	}
	err = proc.Parallel(r.Groups, func(g *Group) error {
		const nameInErrors = ""
		return g.Call(ctx, nameInErrors, wire.Command{Op: wire.AdvanceTokens, Extras: &wire.Extras{Token: floor}})
	})
	if err != nil {
		return 0, err
	}
	r.Log.Warn("an operator has raised the fencing tokens", "token", floor)
	for slot := range shard.Slots {
		if err := r.revokeSlotUpTo(ctx, slot, floor, audit); err != nil {
			return 0, err
		}
	}
	if err := proc.Parallel(r.Groups, func(g *Group) error { return recallCachedLocksUpTo(ctx, g, floor, audit.Reason) }); err != nil {
		return 0, err
	}
	return floor, nil
}

// commonTokenFloor returns the token for now, or the highest token of any group if that is higher.
func (r *Replica) commonTokenFloor(ctx context.Context, now time.Time) (fencing.Token, error) {
	if now.After(plausibleClockRange[1]) {
		return 0, fmt.Errorf("%w: the wall clock shows %s, and tokens can never be lowered again: set the clock", errs.ErrInvalid, now.Format(time.DateOnly))
	}
	floor := r.tokenAt(now)
	for _, g := range r.Groups {
		if err := g.Barrier(ctx); err != nil {
			return 0, err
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

// maxParallelRecalls lets recalls share log entries, and leaves room for the program's own requests.
const maxParallelRecalls = 64

// recallCachedLocksUpTo recalls each cached lock whose token is not above floor. Its process would otherwise go on granting
// it with the tokens that follow that one. The recall is a request to yield that names no operator, which no holder sees:
// the lock may have another holder by the time it is applied.
func recallCachedLocksUpTo(ctx context.Context, g *Group, floor fencing.Token, reason string) error {
	var names []string
	for page := range lockfsm.Pages { // the state machine can apply entries between two pages
		g.Machine.View(func(state lockfsm.View) {
			for _, name := range state.Names(page) {
				if hold := state.Queue(name).Lingering(); hold != nil && hold.Token <= floor {
					names = append(names, strings.Clone(name))
				}
			}
		})
	}
	var recalls errgroup.Group
	recalls.SetLimit(maxParallelRecalls)
	for _, name := range names {
		recalls.Go(func() error {
			err := g.Call(ctx, name, wire.Command{Op: wire.RequestYield, Name: name, Extras: &wire.Extras{Reason: reason}})
			if errors.Is(err, errs.ErrNotHeld) { // the hold has ended meanwhile
				return nil
			}
			return err
		})
	}
	return recalls.Wait()
}
