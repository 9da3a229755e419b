package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
)

type syncLocker struct {
	n    *Node
	name string
	lost func(error)
	turn chan struct{} // admits one goroutine at a time, since Unlock cannot say whose hold it means
	hold atomic.Pointer[Hold]
}

// Lock implements sync.Locker.
func (l *syncLocker) Lock() {
	l.turn <- struct{}{}
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		hold, err := l.n.Acquire(context.Background(), l.name)
		if err == nil {
			l.hold.Store(hold)
			return
		}
		// A running node returns ErrFormat for a fast name until all replicas are upgraded.
		upgrading := errors.Is(err, ErrFormat) && l.n.err() == nil
		if !Retryable(err) && !upgrading {
			<-l.turn
			panic(err)
		}
		l.n.later(backoff)
	}
}

// Unlock implements sync.Locker.
func (l *syncLocker) Unlock() {
	hold := l.hold.Swap(nil)
	if hold == nil {
		panic(fmt.Errorf("quorumlock: Unlock of %q, which is not locked", l.name))
	}
	defer func() { <-l.turn }()
	n := hold.session.n // not l.n for a fast name
	n.mu.Lock()
	err := hold.releaseLocked()
	n.mu.Unlock()
	if err == nil {
		return
	}
	if l.lost == nil {
		panic(err)
	}
	l.lost(err)
}
