package machine

import (
	"runtime"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A yielder lets other goroutines run between the steps of a long task. In a CPU-starved process each yield waits for
// all busy goroutines, and a snapshot would take many minutes. After a slow yield, the task therefore runs without
// yielding for a quarter of the time that it waited, which gives it about a fifth of the wall time.
type yielder struct {
	gosched func()
	next    time.Time // earliest time of the next yield
}

// newYielder returns a yielder that does not yield during the first millisecond, so short tasks never yield.
func newYielder() yielder {
	return yielder{gosched: runtime.Gosched, next: time.Now().Add(time.Millisecond)}
}

func (y *yielder) yield() {
	start := time.Now()
	if start.Before(y.next) {
		return
	}
	y.gosched()
	if waited := time.Since(start); waited >= proc.StarvationThreshold {
		y.next = time.Now().Add(waited / 4)
	}
}
