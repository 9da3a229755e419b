package quorumlock

import (
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/boottime"
)

// A trustClock is the clock for a holder's own lease: only differences count, and it must
// go on while the machine is suspended.
type trustClock func() time.Duration

// trustClockFor returns the trust clock that goes with clk: with a clock that a
// test moves, trust moves along.
func trustClockFor(clk clock.Clock) trustClock {
	mock, ok := clk.(*clock.Mock)
	if !ok {
		return boottime.Now
	}
	start := mock.Now()
	return func() time.Duration { return mock.Now().Sub(start) }
}

// err returns why the node can do nothing any more, or nil.
func (n *Node) err() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.failed
}

// age is how long ago the node was opened. It is never 0.
func (n *Node) age() time.Duration { return n.clk.Since(n.start) }

// patience is how long nothing must be heard of a replica until it counts as lost: longer than an election and a restart of
// its process take.
func (n *Node) patience() time.Duration { return max(3*n.opts.ElectionTimeout, 3*time.Second) }

// later waits for d, or until one of the channels closes; it reports whether the
// node goes on.
func (n *Node) later(d time.Duration, or ...<-chan struct{}) bool {
	t := n.clk.Timer(d)
	defer t.Stop()
	var a, b <-chan struct{}
	if len(or) > 0 {
		a = or[0]
	}
	if len(or) > 1 {
		b = or[1]
	}
	select {
	case <-t.C:
	case <-a:
	case <-b:
	case <-n.ctx.Done():
	}
	return n.ctx.Err() == nil
}

// begin does something in a goroutine that Close waits for. It reports false if the node has ended.
func (n *Node) begin(do func()) bool {
	if !n.enter() {
		return false
	}
	go func() {
		defer n.loops.Done()
		do()
	}()
	return true
}

// enter has Close wait for loops.Done. It reports false if the node has ended.
func (n *Node) enter() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.failed == nil {
		n.loops.Add(1)
	}
	return n.failed == nil
}

// flushTime is how long the end of a node waits for a Logger that is slow.
const flushTime = time.Second
