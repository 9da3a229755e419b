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

// Signal sends on c without blocking. It does nothing if the channel's buffer is full.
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

// A Broadcast wakes any number of goroutines that wait for a change. The zero value is ready to use.
type Broadcast struct{ wake atomic.Pointer[chan struct{}] } // nil while there are no waiters

// Wait returns a channel that the next Notify closes.
func (b *Broadcast) Wait() <-chan struct{} {
	for {
		if c := b.wake.Load(); c != nil {
			return *c
		}
		if c := make(chan struct{}); b.wake.CompareAndSwap(nil, &c) {
			return c
		}
	}
}

// Notify wakes all current waiters.
func (b *Broadcast) Notify() {
	if b.wake.Load() != nil {
		if c := b.wake.Swap(nil); c != nil {
			close(*c)
		}
	}
}
