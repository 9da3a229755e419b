package members

import (
	"context"
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// TransferLeadership makes a voter the leader of the groups with these numbers, or of all for none.
func (ro *Roster) TransferLeadership(ctx context.Context, to uint64, numbers []int) error {
	var chosen []*memberGroup
	for _, i := range numbers {
		chosen = append(chosen, ro.groups[i])
	}
	if chosen == nil {
		chosen = ro.groups
	}
	// The read is also a round of heartbeats, which tells the others what is
	// committed: a replica that has still to apply something declines to lead.
	if err := proc.Parallel(chosen, func(g *memberGroup) error {
		m, err := g.membership(ctx)
		if err == nil && !m.Votes(to) {
			err = fmt.Errorf("%w with a vote: %d", errs.ErrNotMember, to)
		}
		return err
	}); err != nil {
		return err
	}
	try, cancel := ro.Clock.WithTimeout(ctx, ro.ElectionTimeout+ro.Scheduling.Allowance(transferWaits))
	defer cancel()
	err := proc.Parallel(chosen, func(g *memberGroup) error { return g.engine().Transfer(try, to) })
	switch {
	case err == nil || errors.Is(err, errs.ErrClosed):
		return err
	case ro.Err() != nil:
		return ro.Err()
	case ctx.Err() != nil:
		return errs.WithContext(fmt.Errorf("%w to replica %d", errs.ErrTransfer, to), ctx.Err())
	}
	return fmt.Errorf("%w to replica %d", errs.ErrTransfer, to)
}

// offer asks a replica to lead in the place of the one that does. That it declines, or is
// not heard of within an election timeout, is no error.
func (g *memberGroup) offer(ctx context.Context, to uint64) error {
	// A round of heartbeats tells the others what is committed. A replica that
	// has still to apply something declines to lead, and while a leader waits
	// for one to take over it tells nobody anything.
	if err := g.Barrier(ctx); err != nil {
		return err
	}
	try, cancel := g.roster.Clock.WithTimeout(ctx, g.roster.ElectionTimeout+g.roster.Scheduling.Allowance(transferWaits))
	defer cancel()
	if err := g.engine().Transfer(try, to); err != nil {
		g.roster.Log.Info("could not hand over leadership", "to", to, "err", err)
	}
	return nil
}

// resignLoop sees to it that this replica does not lead once it has stopped at a level
// that it does not know: it would end nobody's session. It goes on voting and keeping the
// log, until it is closed.
func (ro *Roster) resignLoop() {
	<-ro.Ctx.Done()
	for errors.Is(ro.Err(), errs.ErrFormat) && ro.UntilClose.Err() == nil {
		for _, g := range ro.leading() {
			g.resign()
		}
		again := ro.Clock.Timer(ro.ElectionTimeout / 2)
		select {
		case <-again.C:
		case <-ro.UntilClose.Done():
		}
		again.Stop()
	}
}

// resign asks the other replicas in turn to lead.
func (g *memberGroup) resign() {
	for _, id := range g.engine().Successors() {
		if !g.leads() {
			return
		}
		ctx, cancel := context.WithTimeout(g.roster.UntilClose, g.roster.ElectionTimeout/2+g.roster.Scheduling.Allowance(transferWaits))
		_ = g.engine().Transfer(ctx, id) // or the next one
		cancel()
	}
}
