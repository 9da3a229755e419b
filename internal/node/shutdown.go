package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// These bound how far Shutdown runs past the end of its ctx. A healthy replica needs some milliseconds to stop, and callers rely on
// its directory being free afterwards, even if ctx has ended.
const (
	goodbyeGrace = 100 * time.Millisecond // for the goodbye, which spares the others a wait
	stalledWrite = 250 * time.Millisecond // a write that has lasted so long is not waited for
	stopGrace    = time.Second            // for anything else, such as a snapshot's sync or a slow Logger
	stopPoll     = 10 * time.Millisecond
)

// Shutdown runs in the background, since any of its steps may wait for the disk.
func (r *Replica) Shutdown(ctx context.Context) error {
	ls := r.local
	left, stopped := make(chan error, 1), make(chan error, 1)
	go func() {
		left <- r.leave(ctx)
		stopped <- ls.Manager.Close()
	}()
	var err error
	select {
	case err = <-left:
		left = nil
	case <-ctx.Done():
	}
	begun := ls.Age()
	select {
	case closeErr := <-stopped:
		return errors.Join(err, receive(left), closeErr)
	case <-ctx.Done():
	}
	poll := ls.Clock.Ticker(stopPoll)
	defer poll.Stop()
	for ls.Host().PendingWrite() < stalledWrite && ls.Age()-begun < stopGrace {
		select {
		case closeErr := <-stopped:
			return errors.Join(err, receive(left), closeErr)
		case <-poll.C:
		}
	}
	return errors.Join(err, receive(left), r.abandon(ctx))
}

// receive returns the error in c, if there is one.
func receive(c <-chan error) error {
	select {
	case err := <-c:
		return err
	default:
		return nil
	}
}

// leave gives up, in this order, the locks, the slots and the leadership: each step needs what the later ones give up.
func (r *Replica) leave(ctx context.Context) error {
	ls := r.local
	quorumLost, err := ls.Manager.CloseSessions(ctx, r.Roster.AwaitQuorumLoss, r.fast.Leave)
	if quorumLost {
		ls.Manager.WarnQuorumLost()
	}
	r.Roster.DeclineLeadership(ctx)
	said := make(chan struct{})
	go func() { // now, so that a leader that has chosen this replica turns to the next
		defer close(said)
		ls.Host().AnnounceLeave()
	}()
	if ctx.Err() == nil && ls.Err() == nil && !quorumLost {
		r.Roster.TransferAll(ctx)
	}
	select {
	case <-said:
	case <-ctx.Done():
		grace := ls.Clock.Timer(goodbyeGrace)
		defer grace.Stop()
		select {
		case <-said:
		case <-grace.C: // closing the host ends the rest, and waits for it
		}
	}
	return err
}

// abandon ends at once what callers and peers can see of a replica that is still stopping. The engine keeps the directory locked
// until it has stopped, and Close waits for that.
func (r *Replica) abandon(ctx context.Context) error {
	ls := r.local
	pending := ls.Host().PendingWrite()
	ls.Manager.Fail(errs.ErrClosed)
	r.listener.close()
	// A role that waits for the disk would keep Close from reaching the engine, which might lead without expiring sessions.
	ls.Clock.AfterFunc(goodbyeGrace, func() { _ = ls.Host().Close() })
	cause := "its disk may be stalled"
	if pending > 0 {
		cause = fmt.Sprintf("a write to its disk has not completed for %v", pending.Round(time.Millisecond))
	}
	err := fmt.Errorf("quorumlock: the replica is still stopping, and keeps %s locked until Close returns: %s", r.dir, cause)
	ls.Log.Warn("shutdown: deadline reached", "err", err)
	return errs.WithContext(err, ctx.Err())
}

// A listenerSlot holds the replica's current listener, which may belong to a newcomer or to an engine that is still starting.
type listenerSlot struct {
	mu       sync.Mutex
	listener io.Closer
	closed   bool
}

func (s *listenerSlot) set(l io.Closer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listener = l; s.closed {
		_ = l.Close()
	}
}

// close closes the listener, and any later one.
func (s *listenerSlot) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed = true; s.listener != nil {
		_ = s.listener.Close() // its owner may have closed it
	}
}
