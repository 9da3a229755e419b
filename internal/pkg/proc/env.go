package proc

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/logqueue"
)

// An Env is what the roles of one node share: its clocks, its goroutines, its end, and one mutex.
type Env struct {
	Config
	Ctx        context.Context // ends when the node fails or closes
	UntilClose context.Context // ends when Close begins
	Goroutines sync.WaitGroup  // the goroutines that Close waits for
	Changed    Broadcast       // rings at a change of a watched lock, or of the link

	replica atomic.Uint64 // see ReplicaID
	start   time.Time     // just before it was opened
	stop    context.CancelFunc
	leave   context.CancelFunc
	closing atomic.Bool   // not a sync.Once, whose waiters would stop the clock of a synctest bubble
	closed  chan struct{} // closed when Close has done all it does

	// Every call reads the fields above without Mu, whose cache line comes from another processor each time.
	_ [64]byte

	// Mu guards the state of all roles. It is one mutex, since a client must get all notices of an entry together,
	// and none may fall between its excerpt and its subscription. A state machine's lock is taken before it, and
	// the engine is never called with it held. docs/ARCHITECTURE.md has the order of all locks.
	Mu     sync.Mutex
	failed error // why the node can do nothing any more
}

// New returns the environment of a node that opens now.
func New(c Config) *Env {
	if c.Scheduling == nil {
		c.Scheduling = NewSchedulingMeter(nil)
	}
	e := &Env{Config: c, start: c.Clock.Now().Add(-1), closed: make(chan struct{})}
	e.Ctx, e.stop = context.WithCancel(context.Background())
	e.UntilClose, e.leave = context.WithCancel(context.Background())
	return e
}

// ReplicaID is Config.ReplicaID or, if that is 0, the id that SetReplicaID has given since.
func (e *Env) ReplicaID() uint64 { return cmp.Or(e.Config.ReplicaID, e.replica.Load()) }

// SetReplicaID names a replica that was opened without an id, before its engine starts.
func (e *Env) SetReplicaID(id uint64) { e.replica.Store(id) }

// Abort ends a node that could not be opened.
func (e *Env) Abort() {
	e.stop()
	logqueue.Flush(e.Log, flushTime)
}

// StopLocked ends Ctx for a reason, and reports whether that is the first one.
func (e *Env) StopLocked(err error) bool {
	if e.failed != nil {
		return false
	}
	e.failed = err
	e.stop()
	return true
}

// Finish waits for the goroutines of a node that has stopped, and then calls release, once. Every call waits for that.
func (e *Env) Finish(release func() error) error {
	if e.closing.Swap(true) {
		<-e.closed
		return nil
	}
	defer close(e.closed)
	e.leave()
	e.Goroutines.Wait()
	err := release()
	logqueue.Flush(e.Log, flushTime)
	return err
}

// ErrLocked is Err for those who hold the mutex.
func (e *Env) ErrLocked() error { return e.failed }

// Now is read from the monotonic clock alone, which takes half the time.
func (e *Env) Now() time.Time { return e.start.Add(e.Age()) }

// Err returns why the node can do nothing any more, or nil.
func (e *Env) Err() error {
	e.Mu.Lock()
	defer e.Mu.Unlock()
	return e.failed
}

// Age is how long ago the node was opened. It is never 0.
func (e *Env) Age() time.Duration { return e.Clock.Since(e.start) }

// LossTimeout is how long nothing must be heard of a replica until it counts as lost: longer than an election and a restart of
// its process take.
func (e *Env) LossTimeout() time.Duration { return max(3*e.ElectionTimeout, 3*time.Second) }

// Sleep waits for d, or until one of up to three channels closes; it reports whether the
// node goes on.
func (e *Env) Sleep(d time.Duration, or ...<-chan struct{}) bool {
	t := e.Clock.Timer(d)
	defer t.Stop()
	var wake [3]<-chan struct{}
	copy(wake[:], or)
	select {
	case <-t.C:
	case <-wake[0]:
	case <-wake[1]:
	case <-wake[2]:
	case <-e.Ctx.Done():
	}
	return e.Ctx.Err() == nil
}

// Go does something in a goroutine that Close waits for. It reports false if the node has ended.
func (e *Env) Go(do func()) bool {
	if !e.Enter() {
		return false
	}
	go func() {
		defer e.Goroutines.Done()
		do()
	}()
	return true
}

// Enter has Close wait for Goroutines.Done. It reports false if the node has ended.
func (e *Env) Enter() bool {
	e.Mu.Lock()
	defer e.Mu.Unlock()
	if e.failed == nil {
		e.Goroutines.Add(1)
	}
	return e.failed == nil
}

// flushTime is how long the end of a node waits for a Logger that is slow.
const flushTime = time.Second
