package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// A syncLocker adapts a named lock to sync.Locker, for the deprecated Node.Locker.
type syncLocker struct {
	node   *Node
	name   string
	onLost func(error)
	sem    chan struct{} // admits one goroutine at a time, because Unlock does not identify a hold
	hold   atomic.Pointer[Hold]
}

// Lock blocks until it holds the lock. It retries transient errors with backoff, and panics on any other error.
func (l *syncLocker) Lock() {
	l.sem <- struct{}{}
	for retry := backoff.Default(); ; {
		hold, err := l.node.Acquire(context.Background(), l.name)
		if err == nil {
			l.hold.Store(hold)
			return
		}
		// ErrFormat (unsupported format version) is permanent if it has stopped the node. But a running node returns it
		// for a lock of the fast tier (the in-memory "fast/" locks) until all replicas are upgraded to support such
		// locks.
		upgrading := errors.Is(err, errs.ErrFormat) && l.node.impl().SessionManager().Err() == nil // the node is running
		if !errs.Retryable(err) && !upgrading {
			<-l.sem
			panic(err)
		}
		l.node.impl().SessionManager().Sleep(retry.Next())
	}
}

// Unlock releases the lock without waiting for the cluster. If the lock was lost, Unlock calls onLost, or panics if
// onLost is nil.
func (l *syncLocker) Unlock() {
	hold := l.hold.Swap(nil)
	if hold == nil {
		panic(fmt.Errorf("quorumlock: Unlock of %.*q, which is not locked", MaxNameLen, l.name))
	}
	defer func() { <-l.sem }()
	err := hold.impl().ReleaseNoWait()
	if err == nil {
		return
	}
	if l.onLost == nil {
		panic(err)
	}
	l.onLost(err)
}
