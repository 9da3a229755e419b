package quorumlock

import (
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// isClosed reports whether c is closed, without blocking.
func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// nudge puts a token in a channel that has room for one.
func nudge(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// alreadyClosed is a channel that never blocks a receiver.
var alreadyClosed = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// A bell rings for all who wait for a change in any group. The zero bell is ready.
type bell struct{ rung atomic.Pointer[chan struct{}] } // nil while nobody waits

// hear returns a channel that is closed at the next ring.
func (b *bell) hear() <-chan struct{} {
	for {
		if c := b.rung.Load(); c != nil {
			return *c
		}
		if c := make(chan struct{}); b.rung.CompareAndSwap(nil, &c) {
			return c
		}
	}
}

// ring wakes all who wait.
func (b *bell) ring() {
	if b.rung.Load() != nil {
		if c := b.rung.Swap(nil); c != nil {
			close(*c)
		}
	}
}

// atOnce does something for several groups, and returns the first error.
func atOnce[G any](groups []G, do func(G) error) error {
	var all errgroup.Group
	for _, g := range groups {
		all.Go(func() error { return do(g) })
	}
	return all.Wait()
}
