package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// These bound how long Shutdown continues after its ctx is done. A healthy replica needs a few milliseconds to stop,
// and callers expect its data directory to be unlocked afterwards, even if ctx has expired.
const (
	leaveNoticeGrace      = 100 * time.Millisecond // for telling the peers that this replica leaves, which saves them a timeout
	stalledWriteThreshold = 250 * time.Millisecond // a disk write that has been pending this long is not waited for
	stopGrace             = time.Second            // for anything else, such as a snapshot's sync or a slow Logger
	stopPollInterval      = 10 * time.Millisecond
)

// Shutdown releases the replica's locks, hands over its slots (shards of the in-memory fast tier) and its leadership,
// and stops it. The steps run in a separate goroutine, since any of them may block on the disk.
func (r *Replica) Shutdown(ctx context.Context) error {
	localReplica := r.local
	defer r.hurryInTime(ctx)()
	leaveResult, closeResult := make(chan error, 1), make(chan error, 1)
	go func() {
		leaveResult <- withMinHandoverTime(ctx, r.local.Env, r.fast.PacedUntil, func(ctx context.Context) error {
			return r.leave(ctx, r.fast.Shutdown)
		})
		closeResult <- localReplica.Manager.Close()
	}()
	var err error
	select {
	case err = <-leaveResult:
		leaveResult = nil
	case <-ctx.Done():
	}
	start := localReplica.Uptime()
	select {
	case closeErr := <-closeResult:
		return errors.Join(err, tryReceive(leaveResult), closeErr)
	case <-ctx.Done():
	}
	poll := localReplica.Clock.Ticker(stopPollInterval)
	defer poll.Stop()
	for localReplica.Lag().PendingWrite < stalledWriteThreshold && localReplica.Uptime()-start < stopGrace {
		select {
		case closeErr := <-closeResult:
			return errors.Join(err, tryReceive(leaveResult), closeErr)
		case <-poll.C:
		}
	}
	return errors.Join(err, tryReceive(leaveResult), r.abandon(ctx))
}

// tryReceive returns the error in c, or nil if none is ready.
func tryReceive(c <-chan error) error {
	select {
	case err := <-c:
		return err
	default:
		return nil
	}
}

// leave gives up the replica's locks, its fast-tier slots and its leadership, in that order. Releasing a lock needs the
// slots and a leader, and handing a slot over needs a leader.
func (r *Replica) leave(ctx context.Context, leaveFastTier func(context.Context) error) error {
	localReplica := r.local
	// CloseSessions stops waiting for the cluster once the quorum is lost or this replica's sessions have expired. It
	// calls leaveFastTier to give up the slots after the application's sessions are closed.
	quorumLost, err := localReplica.Manager.CloseSessions(ctx, r.Roster.AwaitQuorumLossOrSessionExpiry, leaveFastTier)
	if quorumLost {
		level := slog.LevelWarn
		if r.Roster.HasQuorumShutDown() { // when all replicas stop, the last ones always lack a quorum
			level = slog.LevelInfo
		}
		localReplica.Manager.LogQuorumLost(level)
	}
	if localReplica.Host() == nil {
		return err
	}
	if !quorumLost {
		r.Server.SendFastClientsAway(ctx)
	}
	r.Roster.DeclineLeadership(ctx)
	announced := make(chan struct{})
	go func() { // announce the shutdown now, so that a leader that is transferring to this replica picks another
		defer close(announced)
		localReplica.Host().AnnounceLeave()
	}()
	if ctx.Err() == nil && localReplica.Err() == nil && !quorumLost {
		r.Roster.TransferAllLeadership(ctx)
	}
	select {
	case <-announced:
	case <-ctx.Done():
		select {
		case <-announced:
		case <-localReplica.Clock.After(leaveNoticeGrace): // closing the host cancels the remaining sends and waits for them
		}
	}
	return err
}

// abandon makes a replica that is still stopping appear closed to callers and peers at once. The Raft host keeps the
// data directory locked until it has stopped, and the node's Close waits for that.
func (r *Replica) abandon(ctx context.Context) error {
	localReplica := r.local
	pending := localReplica.Lag().PendingWrite
	localReplica.Manager.Fail(errs.ErrClosed)
	r.listener.close()
	// Close the Raft host separately. Manager.Close closes it only after the other components have stopped, and one of
	// them may be blocked on the disk. The replica might then remain the leader while it no longer expires sessions.
	localReplica.Clock.AfterFunc(leaveNoticeGrace, func() { _ = localReplica.FreeResources() })
	cause := "its disk may be stalled"
	if pending > 0 {
		cause = fmt.Sprintf("a write to its disk has not completed for %v", pending.Round(time.Millisecond))
	}
	err := fmt.Errorf("quorumlock: the replica is still stopping, and keeps %s locked until Close returns: %s", r.dir, cause)
	localReplica.Log.Warn("shutdown: deadline reached", "err", err)
	return errs.WithContext(err, ctx.Err())
}

// A listenerCloser tracks the replica's current listener, so that abandon can close it. The listener may belong to the
// join procedure or to an engine that is still starting.
type listenerCloser struct {
	mu       sync.Mutex
	listener io.Closer
	closed   bool
}

func (g *listenerCloser) set(l io.Closer) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.listener = l; g.closed {
		_ = l.Close()
	}
}

// close closes the current listener and any that is set later.
func (g *listenerCloser) close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed = true; g.listener != nil {
		_ = g.listener.Close() // its owner may have closed it
	}
}
