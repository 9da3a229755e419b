package members

import (
	"context"
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A nonVoterError is the ID of a member that cannot lead. It matches ErrNotMember, but omits that error's misleading text.
type nonVoterError uint64

func (id nonVoterError) Error() string {
	return fmt.Sprintf("quorumlock: replica %d is not a voter, and only a voter can lead", uint64(id))
}

func (nonVoterError) Unwrap() error { return errs.ErrNotMember }

// TransferLeadership makes target, a voter, the leader of the groups with the given indexes, or of all groups if there
// are no indexes.
func (ro *Roster) TransferLeadership(ctx context.Context, target uint64, indexes []int) error {
	var chosen []*memberGroup
	for _, i := range indexes {
		chosen = append(chosen, ro.groups[i])
	}
	if chosen == nil {
		chosen = ro.groups
	}
	// Check with a linearizable read that target is a voter. The read also triggers a round of heartbeats, which
	// carries the commit index to the followers. That matters because a replica with unapplied entries declines a
	// leadership transfer.
	if err := proc.Parallel(chosen, func(g *memberGroup) error {
		m, err := g.membership(ctx)
		switch {
		case err != nil:
		case m.Member(target) == nil:
			err = fmt.Errorf("%w: %d; the members are %v", errs.ErrNotMember, target, m.IDs())
		case !m.IsVoter(target):
			err = nonVoterError(target)
		}
		return err
	}); err != nil {
		return err
	}
	transferCtx, cancel := ro.withElectionTimeout(ctx, transferWakeups)
	defer cancel()
	err := proc.Parallel(chosen, func(g *memberGroup) error { return g.engine().Transfer(transferCtx, target) })
	switch {
	case err == nil || errors.Is(err, errs.ErrClosed):
		return err
	case ro.Err() != nil:
		return ro.Err()
	case ctx.Err() != nil:
		return errs.WithContext(fmt.Errorf("%w to replica %d", errs.ErrTransfer, target), ctx.Err())
	}
	return fmt.Errorf("%w to replica %d", errs.ErrTransfer, target)
}

// tryTransfer asks target to take over from the current leader. It is not an error if the target declines or
// does not respond within an election timeout.
func (g *memberGroup) tryTransfer(ctx context.Context, target uint64) error {
	// The barrier triggers a round of heartbeats, which carries the commit index to the followers. A replica with
	// unapplied entries declines the transfer, and the leader sends no updates while a transfer is pending.
	if err := g.Barrier(ctx); err != nil {
		return err
	}
	transferCtx, cancel := g.roster.withElectionTimeout(ctx, transferWakeups)
	defer cancel()
	if err := g.engine().Transfer(transferCtx, target); err != nil {
		g.roster.Log.Info("could not hand over leadership", "to", target, "err", err)
	}
	return nil
}

// resignOnUnsupportedLevelLoop gives up leadership if this replica has halted at a feature level (log format version)
// that it does not support, because as the leader it would never expire a session. The replica continues to vote and
// store the log until it is closed.
func (ro *Roster) resignOnUnsupportedLevelLoop() {
	<-ro.Ctx.Done() // a halt or a failure cancels Ctx, whereas only Close cancels CloseCtx
	for errors.Is(ro.Err(), errs.ErrFormat) && ro.CloseCtx.Err() == nil {
		for _, g := range ro.ledGroups() {
			g.resign()
		}
		select {
		case <-ro.Clock.After(ro.ElectionTimeout / 2):
		case <-ro.CloseCtx.Done():
		}
	}
}

// resign offers leadership to each of the other voters in turn, until this replica is no longer the leader.
func (g *memberGroup) resign() {
	for _, id := range g.engine().TransferTargets() {
		if !g.isLeader() {
			return
		}
		ctx, cancel := context.WithTimeout(g.roster.CloseCtx, g.roster.ElectionTimeout/2+g.roster.Scheduling.Slack(transferWakeups))
		_ = g.engine().Transfer(ctx, id) // on failure, try the next voter
		cancel()
	}
}
