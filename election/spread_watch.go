package election

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/spread"
)

// A spreadWatch keeps a member's view of the locks under the prefix up to date.
type spreadWatch struct {
	*spreadCall
	membership   *membership
	ttl          time.Duration // of the sessions
	loadsChanged chan struct{} // holds a signal after an event that needs a new plan, but not urgently
	isRefused    atomic.Bool

	mu   sync.Mutex
	view *spread.View
}

func newSpreadWatch(call *spreadCall, m *membership) *spreadWatch {
	ttl := door.Core(call.node).SessionManager().SessionTTL
	return &spreadWatch{spreadCall: call, membership: m, ttl: ttl, loadsChanged: make(chan struct{}, 1), view: spread.NewView(call.prefix, ttl)}
}

// run returns when ctx ends, or with an error that a retry cannot fix.
func (w *spreadWatch) run(ctx context.Context) error {
	var warning standingWarning
	defer warning.clear()
	for {
		for e, err := range w.node.Watch(ctx, w.prefix) {
			isFinal := err != nil && (ctx.Err() != nil || !quorumlock.Retryable(err))
			if isFinal {
				return err
			}
			warning.set(w.spreadCall, "cannot watch the locks, so this process takes no keys", err)
			w.isRefused.Store(err != nil)
			if err != nil {
				e.Kind = quorumlock.EventMissed // the next watch starts with a snapshot
			}
			w.apply(&e)
		}
		select { // if ctx has ended or the node has stopped, the next watch says so
		case <-time.After(defaultMaxBackoff):
		case <-lifetimeOf(w.node).Done():
		case <-ctx.Done():
		}
	}
}

func (w *spreadWatch) apply(e *quorumlock.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if e.Kind == quorumlock.EventLost || e.Kind == quorumlock.EventSynced {
		// A new leader gives each session a whole TTL. The second TTL allows for the election and for slow timers.
		w.view.SetOutage(w.membership.lastWithoutSession().Add(2 * w.ttl))
	}
	w.view.Apply(e, time.Now())
	switch w.view.UrgencyOf(e) {
	case spread.Urgent:
		w.wake()
	case spread.Eventual:
		proc.Signal(w.loadsChanged)
	}
}

// read passes the view to plan. It reports false instead if the view is incomplete.
func (w *spreadWatch) read(plan func(*spread.View)) (isSynced bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.view.Synced() {
		plan(w.view)
	}
	return w.view.Synced()
}
