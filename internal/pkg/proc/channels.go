package proc

import "sync/atomic"

// IsClosed reports whether c is closed, without blocking.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Signal puts a token in a channel that has room for one.
func Signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Closed is a channel that never blocks a receiver.
var Closed = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// A Broadcast rings for all who wait for a change in any group. The zero value is ready.
type Broadcast struct{ rung atomic.Pointer[chan struct{}] } // nil while nobody waits

// Wait returns a channel that is closed at the next ring.
func (b *Broadcast) Wait() <-chan struct{} {
	for {
		if c := b.rung.Load(); c != nil {
			return *c
		}
		if c := make(chan struct{}); b.rung.CompareAndSwap(nil, &c) {
			return c
		}
	}
}

// Notify wakes all who wait.
func (b *Broadcast) Notify() {
	if b.rung.Load() != nil {
		if c := b.rung.Swap(nil); c != nil {
			close(*c)
		}
	}
}
