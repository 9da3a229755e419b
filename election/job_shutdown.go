package election

import (
	"context"
	"errors"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/cron"
)

var errInterrupted = errors.New("its node was shut down before Cron had returned")

// A shutdownGuard keeps Shutdown from freeing a job's lock while an attempt has no outcome, which the next holder would
// take for a death. Shutdown waits for a claim or an outcome that is being written. It does not wait for the job's
// function, but records that attempt as failed.
type shutdownGuard struct {
	running chan cron.Attempt // has the attempt while the job's function runs; whoever takes it decides the outcome
	done    chan struct{}
	remove  func()
}

func newShutdownGuard() *shutdownGuard {
	return &shutdownGuard{running: make(chan cron.Attempt, 1), done: make(chan struct{}), remove: func() {}}
}

// begin must precede the claim. It returns ErrClosed if Shutdown has begun, so that no further attempt is claimed.
func (g *shutdownGuard) begin(r *jobRunner, hold *quorumlock.Hold) error {
	remove, err := impl(r.node).SessionManager().BeforeShutdown(func(ctx context.Context) {
		ctx, cancel := hold.Context(ctx)
		defer cancel()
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

// during calls the job's function through call. An attempt that Shutdown has recorded as failed must not succeed too.
func (g *shutdownGuard) during(a cron.Attempt, call func() error) error {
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
	if !r.planner.AtLeastOnce {
		return
	}
	_, err := r.raise(ctx, cron.AttemptMark, a.Ended(cron.Failed).Tick())
	if err != nil && !isRefused(cron.AttemptMark, err) {
		r.log.Warn("the outcome of a run was not recorded", "planned", cron.Time(a.Run), "err", err)
	}
}
