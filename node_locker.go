package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
)

// Locker returns the lock of a name as a sync.Locker, which goroutines may share.
//
// Lock waits indefinitely, also without a quorum and across lost sessions. It panics if the lock
// can never be granted, as with ErrInvalid, ErrMode or ErrClosed. Unlock does not wait for the
// cluster. If the lock was lost, Unlock calls lost with the *LostError, or panics with it if
// lost is nil. Unlock of an unlocked Locker panics.
//
// Deprecated: Use [Node.Do] or [Node.Acquire]. Code under a Locker has no fencing token, and
// keeps running after the lock is lost.
func (n *Node) Locker(name string, lost func(err error)) sync.Locker {
	return &syncLocker{n: n, name: name, lost: lost, turn: make(chan struct{}, 1)}
}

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
		upgrading := errors.Is(err, ErrFormat) && l.n.holder.err() == nil
		if !retryable(err) && !upgrading {
			<-l.turn
			panic(err)
		}
		l.n.holder.later(backoff)
	}
}

// Unlock implements sync.Locker.
func (l *syncLocker) Unlock() {
	hold := l.hold.Swap(nil)
	if hold == nil {
		panic(fmt.Errorf("quorumlock: Unlock of %q, which is not locked", l.name))
	}
	defer func() { <-l.turn }()
	err := hold.releaseNoWait()
	if err == nil {
		return
	}
	if l.lost == nil {
		panic(err)
	}
	l.lost(err)
}
