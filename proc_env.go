package quorumlock

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/logqueue"
)

// A procConfig is what all roles of a node know of its options. It never changes.
type procConfig struct {
	ReplicaID       uint64 // or the number that a client was given first
	Cluster, Owner  string
	SessionTTL      time.Duration
	ElectionTimeout time.Duration
	maxLevel        byte // the highest feature level that this process supports

	log    *slog.Logger
	clk    clock.Clock
	trust  trustClock
	jitter *jitter
}

// An env is what the roles of one node share: its clocks, its goroutines, its end, and one mutex.
type env struct {
	procConfig
	ctx   context.Context // ends when the node fails or closes
	open  context.Context // ends when Close begins
	loops sync.WaitGroup  // the goroutines that Close waits for
	bell  bell            // rings at a change of a watched lock, or of the link

	start   time.Time // just before it was opened
	stop    context.CancelFunc
	leave   context.CancelFunc
	closing sync.Once
	closed  chan struct{} // closed when Close has done all it does

	// Every call reads the fields above without mu, whose cache line comes from another processor each time.
	_ [64]byte

	// mu guards the state of all roles. It is one mutex, since a client must get all notices of an entry together,
	// and none may fall between its excerpt and its subscription. A state machine's lock is taken before it, and
	// the engine is never called with it held. docs/ARCHITECTURE.md has the order of all locks.
	mu     sync.Mutex
	failed error // why the node can do nothing any more
}

// newEnv returns the environment of a node that opens now.
func newEnv(c procConfig) *env {
	e := &env{procConfig: c, start: c.clk.Now().Add(-1), closed: make(chan struct{})}
	e.ctx, e.stop = context.WithCancel(context.Background())
	e.open, e.leave = context.WithCancel(context.Background())
	return e
}

// abort ends a node that could not be opened.
func (n *env) abort() {
	n.stop()
	logqueue.Flush(n.log, flushTime)
}

// stopLocked ends ctx for a reason, and reports whether that is the first one.
func (n *env) stopLocked(err error) bool {
	if n.failed != nil {
		return false
	}
	n.failed = err
	n.stop()
	return true
}

// close waits for the goroutines of a node that has stopped, and then calls release, once. Every call waits for that.
func (n *env) close(release func() error) (err error) {
	n.closing.Do(func() {
		defer close(n.closed)
		n.leave()
		n.loops.Wait()
		err = release()
		logqueue.Flush(n.log, flushTime)
	})
	<-n.closed
	return err
}

// errLocked is err for those who hold the mutex.
func (n *env) errLocked() error { return n.failed }

// now is read from the monotonic clock alone, which takes half the time.
func (n *env) now() time.Time { return n.start.Add(n.age()) }

// A trustClock is the clock for a holder's own lease: only differences count, and it must
// go on while the machine is suspended.
type trustClock func() time.Duration

// err returns why the node can do nothing any more, or nil.
func (n *env) err() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.failed
}

// age is how long ago the node was opened. It is never 0.
func (n *env) age() time.Duration { return n.clk.Since(n.start) }

// patience is how long nothing must be heard of a replica until it counts as lost: longer than an election and a restart of
// its process take.
func (n *env) patience() time.Duration { return max(3*n.ElectionTimeout, 3*time.Second) }

// later waits for d, or until one of the channels closes; it reports whether the
// node goes on.
func (n *env) later(d time.Duration, or ...<-chan struct{}) bool {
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
func (n *env) begin(do func()) bool {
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
func (n *env) enter() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.failed == nil {
		n.loops.Add(1)
	}
	return n.failed == nil
}

// flushTime is how long the end of a node waits for a Logger that is slow.
const flushTime = time.Second
