package once

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
)

// ErrNotLeading is returned to a replica that does not lead.
var ErrNotLeading = errors.New("another replica leads, or none")

// retryDelay is the pause after an acquire that has failed.
const retryDelay = 100 * time.Millisecond

// hold is the subset of *quorumlock.Hold that a Leader uses.
type hold interface {
	Err() error
	Done() <-chan struct{}
	Release(ctx context.Context) error
}

// A Leader is one replica's participation in a leader election. In the background it waits for the named lock, holds it
// for as long as it can, and then waits again.
type Leader struct {
	name       string
	acquire    func(ctx context.Context) (hold, error)
	onElected  func() // called when this replica becomes the leader
	retryDelay time.Duration

	cancel context.CancelFunc
	done   chan struct{}

	mu      sync.Mutex
	current hold  // the result of the latest acquire; may be nil or lost
	err     error // the error of the latest acquire
}

// Lead campaigns for the named lock until Stop. If onElected is not nil, it is called each time this replica becomes
// the leader.
func Lead(node *quorumlock.Node, name string, onElected func()) *Leader {
	l := &Leader{
		name: name, onElected: onElected, retryDelay: retryDelay, done: make(chan struct{}),
		acquire: func(ctx context.Context) (hold, error) {
			h, err := node.Acquire(ctx, name)
			if err != nil {
				return nil, err // avoid a non-nil interface that holds a nil pointer
			}
			return h, nil
		},
	}
	ctx, cancel := context.WithCancel(context.Background())
	l.cancel = cancel
	go l.run(ctx)
	return l
}

// Err returns nil if this replica is the leader now. It checks the hold's lease against the clock, so it is accurate in
// a process that has just resumed from a long suspension.
func (l *Leader) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	cause := l.err
	if l.current != nil {
		cause = l.current.Err()
		if cause == nil {
			return nil
		}
	}
	if cause == nil {
		return fmt.Errorf("%s: %w", Quote(l.name), ErrNotLeading)
	}
	return fmt.Errorf("%s: %w: %w", Quote(l.name), ErrNotLeading, cause)
}

// Stop gives up the leadership and stops campaigning.
func (l *Leader) Stop() {
	l.cancel()
	<-l.done
}

func (l *Leader) run(ctx context.Context) {
	defer close(l.done)
	for ctx.Err() == nil {
		h, err := l.acquire(ctx)
		l.set(h, err)
		switch {
		case errors.Is(err, quorumlock.ErrClosed):
			return // a closed node never acquires a lock again
		case err != nil:
			select {
			case <-time.After(l.retryDelay):
			case <-ctx.Done():
			}
			continue
		}
		if l.onElected != nil {
			l.onElected()
		}
		select {
		case <-h.Done():
		case <-ctx.Done():
			// The hold ends locally at once. The cluster frees the lock now, after a retry in the background, or when
			// the session ends.
			_ = h.Release(ctx)
		}
	}
}

func (l *Leader) set(h hold, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current, l.err = h, err
}
