package election

import (
	"context"
	"errors"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/state/cronmark"
)

var errInterrupted = errors.New("its node was shut down before Cron had returned")

// A shutdownGuard keeps Shutdown from freeing a job's lock while an attempt has no outcome, which the next holder would
// take for a death. Shutdown waits for a claim or an outcome that is being written. It also lets a run drain if the
// ctx of Cron has ended. It records any other attempt as failed, and Shutdown then cancels the job's function.
type shutdownGuard struct {
	began   chan struct{}     // closed once drained is set
	drained <-chan struct{}   // closed when the attempt's time to drain is over, or the attempt is
	running chan cron.Attempt // has the attempt while the job's function runs; whoever takes it decides the outcome
	done    chan struct{}
	remove  func()
}

func newShutdownGuard() *shutdownGuard {
	return &shutdownGuard{began: make(chan struct{}), running: make(chan cron.Attempt, 1), done: make(chan struct{}), remove: func() {}}
}

// begin must precede the claim. It returns ErrClosed if Shutdown has begun, so that no further attempt is claimed.
func (g *shutdownGuard) begin(cronCtx context.Context, r *jobRunner, hold *quorumlock.Hold) error {
	m := door.Core(r.node).SessionManager()
	remove, err := m.BeforeShutdown(func(ctx context.Context) {
		ctx, cancel := hold.Context(ctx)
		defer cancel()
		if cronCtx.Err() != nil {
			limit, stop := m.TimeForHook(ctx)
			defer stop()
			g.awaitDrain(ctx, limit.Done())
		}
		select {
		case a := <-g.running:
			r.recordInterruption(ctx, a)
		case <-g.done:
		case <-ctx.Done():
		}
	})
	if err == nil {
		g.remove = remove
	}
	return err
}

// awaitDrain waits until the attempt has finished or its drain is over, or until Shutdown has no more time for work.
// ctx also ends with the quorum, which only the claim needs.
func (g *shutdownGuard) awaitDrain(ctx context.Context, outOfTime <-chan struct{}) {
	select {
	case <-g.began:
	case <-g.done:
		return
	case <-ctx.Done():
		return
	}
	select {
	case <-g.drained:
	case <-outOfTime:
	}
}

// during calls the job's function through call. An attempt that Shutdown has recorded as failed must not succeed too.
func (g *shutdownGuard) during(draining context.Context, a cron.Attempt, call func() error) error {
	g.drained = draining.Done()
	close(g.began)
	g.running <- a
	err := call()
	select {
	case <-g.running:
	default:
		if err == nil {
			return errInterrupted
		}
	}
	return err
}

// end lets Shutdown go on.
func (g *shutdownGuard) end() {
	close(g.done)
	g.remove()
}

// recordInterruption runs in a goroutine of Shutdown, so it must not change the runner. It leaves FailedMark to the next
// holder of the lock, which then reports the attempt in a process that lives on.
func (r *jobRunner) recordInterruption(ctx context.Context, a cron.Attempt) {
	if isClaimed := a.Run != 0; !r.planner.AtLeastOnce || !isClaimed {
		return
	}
	_, err := r.raise(ctx, cronmark.Attempt, a.Ended(cron.Failed).Tick())
	if err != nil && !isRefused(cronmark.Attempt, err) {
		r.log.Warn("the outcome of a run was not recorded", "planned", cron.Time(a.Run), "err", err)
	}
}
