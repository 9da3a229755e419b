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

// StrictLane is the lane (queue) for Raft-replicated locks in the node's admission gate, which holds acquires back
// during an overload. The lower lanes belong to the slots (partitions) of the in-memory fast tier, by slot number.
const StrictLane = shard.Slots

// HasSession reports whether s, or the default session if s is nil, exists and has not ended, so that an acquire need
// not open a session first.
func (m *Manager) HasSession(s *Session) bool {
	s = cmp.Or(s, m.defaultSession.Load())
	return s != nil && !proc.IsClosed(s.done)
}

// Admit waits until an overloaded cluster can take an acquire. Unless the call can be enqueued at once, it gets a
// ticket in r.Ticket that keeps its arrival order. The caller releases r.Ticket when the acquire returns, also after an
// error.
func (m *Manager) Admit(ctx context.Context, r *AcquireArgs, lane int, hasSession bool) (err error) {
	if hasSession && m.gate.IsOpen(lane) {
		return nil
	}
	deadline, bounded := ctx.Deadline()
	if !bounded {
		deadline = time.Time{}
	}
	if r.Ticket, err = m.gate.Enter(lane, r.Name, deadline); err == nil {
		err = r.Ticket.AwaitTurn(ctx)
	}
	if err != nil {
		return m.admissionError(r, err)
	}
	return nil
}

// admissionError returns the error for a call that was rejected or canceled before it was enqueued, and counts the call
// in the statistics.
func (m *Manager) admissionError(r *AcquireArgs, err error) error {
	rejection := locktype.RefusalBusy
	if !errors.Is(err, errs.ErrBusy) {
		rejection, err = locktype.RefusalGaveUp, m.NoResponseError(err)
	}
	m.Mu.Lock()
	defer m.Mu.Unlock()
	m.stats.recordRefusal(rejection)
	return fmt.Errorf("acquire %s: %w", r.Quoted(), err)
}

// CongestedRoundTrip returns how long a client's batches take while its cluster is overloaded, and otherwise 0.
func (m *Manager) CongestedRoundTrip() time.Duration { return m.gate.RoundTrip() }
