package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/locktype"
)

// StrictLane is the lane of the strict tier in a node's admission gate. That of a slot is its number.
const StrictLane = shard.Slots

// HasSession reports whether an acquire for s, or for the node's own session if that is nil, need not open one here first.
func (hr *Manager) HasSession(s *Session) bool {
	s = cmp.Or(s, hr.own.Load())
	return s != nil && !proc.IsClosed(s.done)
}

// Admit waits until an overloaded cluster can take an acquire. Unless the call can be enqueued at once, it gets a ticket that keeps
// its arrival order. The caller releases r.Ticket when the acquire returns, also after an error.
func (hr *Manager) Admit(ctx context.Context, r *AcquireArgs, lane int, hasSession bool) (err error) {
	if hasSession && hr.gate.IsOpen(lane) {
		return nil
	}
	deadline, bounded := ctx.Deadline()
	if !bounded {
		deadline = time.Time{}
	}
	if r.Ticket, err = hr.gate.Enter(lane, r.Name, deadline); err == nil {
		err = r.Ticket.AwaitTurn(ctx)
	}
	if err != nil {
		return hr.notAdmitted(r, err)
	}
	return nil
}

// notAdmitted counts a call that was refused or gave up before it was enqueued, and returns its error.
func (hr *Manager) notAdmitted(r *AcquireArgs, err error) error {
	refusal := locktype.RefusalBusy
	if !errors.Is(err, errs.ErrBusy) {
		refusal, err = locktype.RefusalGaveUp, hr.NoAnswer(err)
	}
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	hr.stats.refused(refusal)
	return fmt.Errorf("acquire %s: %w", r.Quoted(), err)
}

// CongestedRoundTrip returns how long a client's batches take while its cluster is overloaded, and otherwise 0.
func (hr *Manager) CongestedRoundTrip() time.Duration { return hr.gate.RoundTrip() }
