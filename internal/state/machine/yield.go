package machine

import (
	"runtime"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A yielder lets other goroutines run between the steps of a long task. In a starved process each yield waits for all busy
// goroutines, and a snapshot would take many minutes. So after a slow yield the task runs for a while without one.
type yielder struct {
	gosched func()
	next    time.Time // before which it does not yield
}

// newYielder does not yield at first, so a short task never does.
func newYielder() yielder {
	return yielder{gosched: runtime.Gosched, next: time.Now().Add(time.Millisecond)}
}

func (y *yielder) yield() {
	begun := time.Now()
	if begun.Before(y.next) {
		return
	}
	y.gosched()
	if waited := time.Since(begun); waited >= proc.StarvedAbove {
		y.next = time.Now().Add(waited / 4)
	}
}
