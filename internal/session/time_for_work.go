package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// minTimeForWork lets a function that obeys its context return, even if Shutdown gets a context that has ended. It is a
// small part of the second that such a Shutdown may take.
const minTimeForWork = 200 * time.Millisecond

// A timeForWork limits how long a clean stop waits for the holds in use.
type timeForWork struct {
	ctx         context.Context // the wait ends with it
	earliestEnd time.Time       // but not before this time
}

// newTimeForWork gives the work half of the time until the caller's deadline, since the stop needs the rest. Without a
// deadline, the work gets ttl.
func (m *Manager) newTimeForWork(ctx context.Context, ttl time.Duration) (*timeForWork, context.CancelFunc) {
	limit := ttl
	if deadline, ok := proc.CallerDeadline(ctx); ok {
		limit = time.Until(deadline) / 2
	}
	least := minTimeForWork
	if limit > 0 { // a caller whose deadline is still to come may rely on it
		least = min(least, limit)
	}
	ctx, cancel := m.Clock.WithTimeout(ctx, limit)
	return &timeForWork{ctx: ctx, earliestEnd: m.Clock.Now().Add(least)}, cancel
}

// A nodeStop is a call of Shutdown or Detach.
type nodeStop struct {
	ctx context.Context // the caller's, without the extra time that the handover gets
	// timeForWork is shared by both tiers. It begins with the first wait, so the hooks of BeforeShutdown do not use it up.
	timeForWork func() *timeForWork
}

// nodeStopKey finds the nodeStop in a context. Concurrent calls have different deadlines, so each has its own.
type nodeStopKey struct{}

// BeginStop must precede the Shutdown or Detach of the manager's node, and gets the context of that call. The caller must
// pass the returned context to the stop, and call end after it.
func (m *Manager) BeginStop(ctx context.Context) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancel(ctx)
	stop := &nodeStop{ctx: ctx, timeForWork: sync.OnceValue(func() *timeForWork {
		limit, _ := m.newTimeForWork(ctx, m.SessionTTL) // end cancels its parent
		return limit
	})}
	return context.WithValue(ctx, nodeStopKey{}, stop), cancel
}

// TimeForHook returns a context that ends when a hook of BeforeShutdown should stop waiting for the program's work.
func (m *Manager) TimeForHook(ctx context.Context) (context.Context, context.CancelFunc) {
	limit, cancel := m.newTimeForWork(ctx.Value(nodeStopKey{}).(*nodeStop).ctx, m.SessionTTL)
	return limit.ctx, cancel
}

// awaitWorkAtStop is awaitWork for the stop that ctx belongs to. It waits even without a quorum, since the program may exit as soon
// as the stop returns. A node that takes no locks for the program stops without BeginStop, and has nothing to wait for.
func (s *Session) awaitWorkAtStop(ctx context.Context) error {
	if stop, ok := ctx.Value(nodeStopKey{}).(*nodeStop); ok {
		return s.awaitWork(context.Background(), stop.timeForWork)
	}
	return nil
}

// errStillInUse follows the name of a lock.
var errStillInUse = errors.New("is left to expire: its function has not returned, " +
	"or its holder has not called Release, Resign or the cancel function of Hold.Context")

// awaitWork waits until no hold of a closed session is in use. It returns an error if the time runs out, or ctx ends.
// It calls beginLimit only if there is work, since an idle session must not begin the time for work.
func (s *Session) awaitWork(ctx context.Context, beginLimit func() *timeForWork) error {
	m := s.manager
	m.Mu.Lock()
	d := s.deferredEnd
	m.Mu.Unlock()
	if d == nil {
		return nil
	}
	limit := beginLimit()
	select {
	case <-d.over:
	case <-ctx.Done():
	case <-limit.ctx.Done():
		m.Sleep(max(m.Clock.Until(limit.earliestEnd), 0), d.over, ctx.Done())
	}
	m.Mu.Lock()
	defer m.Mu.Unlock()
	if s.deferredEnd == nil {
		return nil
	}
	var first string
	for req := range d.kept {
		first = min(cmp.Or(first, req.name), req.name)
	}
	err := fmt.Errorf("quorumlock: lock %q %w", first, errStillInUse)
	m.Log.Warn("a lock is still in use", "lock", first, "locks", len(d.kept), "err", err)
	return errs.WithContext(err, cmp.Or(limit.ctx.Err(), ctx.Err()))
}
