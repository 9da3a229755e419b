package proc

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/logqueue"
)

// An Env is the runtime environment that the components of one node share: options, clocks, goroutine tracking,
// shutdown and a common mutex.
type Env struct {
	Config
	Ctx        context.Context // canceled when the node fails or closes
	CloseCtx   context.Context // canceled only by Finish, so a failure alone does not cancel it
	Goroutines sync.WaitGroup  // the goroutines that Close waits for
	Changed    Broadcast       // notified when the link (a client's connection to a replica) changes

	replica     atomic.Uint64      // see ReplicaID
	start       time.Time          // just before the node was opened
	cancel      context.CancelFunc // cancels Ctx
	cancelClose context.CancelFunc // cancels CloseCtx
	closing     atomic.Bool        // set by Finish; not a sync.Once, whose waiters would stop the clock of a synctest bubble
	logsStop    atomic.Bool        // see LogStop
	closed      chan struct{}      // closed when Finish is done

	// Every API call reads the fields above without locking. The padding keeps them off the contended cache line of Mu.
	_ [64]byte

	// Mu guards the state of all components. There is a single mutex because a client must receive all notifications of
	// a log entry together, and must miss none between taking a snapshot of its state and subscribing to updates. A
	// state machine's lock is acquired before Mu, and the Raft engine is never called with Mu held.
	// docs/ARCHITECTURE.md gives the full lock order.
	Mu      sync.Mutex
	stopErr error // why the node has stopped; nil while it runs
	onStop  []func()
}

// New returns the environment for a node that is being opened.
func New(c Config) *Env {
	if c.Scheduling == nil {
		c.Scheduling = NewSchedulingMeter(nil)
	}
	// start is backdated so that Uptime is never 0.
	e := &Env{Config: c, start: c.Clock.Now().Add(-time.Nanosecond), closed: make(chan struct{})}
	e.Ctx, e.cancel = context.WithCancel(context.Background())
	e.CloseCtx, e.cancelClose = context.WithCancel(context.Background())
	return e
}

// ReplicaID returns Config.ReplicaID or, if that is 0, the ID set by SetReplicaID.
func (e *Env) ReplicaID() uint64 { return cmp.Or(e.Config.ReplicaID, e.replica.Load()) }

// SetReplicaID sets the ID of a replica that was opened without one. It is called before the Raft engine starts.
func (e *Env) SetReplicaID(id uint64) { e.replica.Store(id) }

// Abort cancels Ctx and flushes the logger after a node has failed to open.
func (e *Env) Abort() {
	e.cancel()
	logqueue.Flush(e.Log, logFlushTimeout)
}

// StopLocked records err as the reason for stopping and cancels Ctx. It reports false, and does nothing, if the node
// has already stopped. The caller must hold e.Mu.
func (e *Env) StopLocked(err error) bool {
	if e.stopErr != nil {
		return false
	}
	e.stopErr = err
	e.cancel()
	for _, f := range e.onStop {
		go f()
	}
	return true
}

// OnStop runs f in a goroutine once the node has stopped. Unlike context.AfterFunc it cannot be undone, and takes far less
// memory.
func (e *Env) OnStop(f func()) {
	e.Mu.Lock()
	defer e.Mu.Unlock()
	if e.stopErr != nil {
		go f()
		return
	}
	e.onStop = append(e.onStop, f)
}

// LogStop makes Finish log that the node has stopped. A node can have several environments, and calls LogStop on the
// environment that finishes last.
func (e *Env) LogStop() { e.logsStop.Store(true) }

// Finish completes the shutdown of a stopped node: it waits for the node's goroutines and then calls release. Only the
// first call does this work; other calls wait for it and return nil.
func (e *Env) Finish(release func() error) error {
	if e.closing.Swap(true) {
		<-e.closed
		return nil
	}
	defer close(e.closed)
	e.cancelClose()
	e.Goroutines.Wait()
	err := release()
	if e.logsStop.Load() {
		e.Log.Info("stopped")
	}
	logqueue.Flush(e.Log, logFlushTimeout)
	return err
}

// ErrLocked is like Err, but the caller must hold e.Mu.
func (e *Env) ErrLocked() error { return e.stopErr }

// Now returns the current time. It reads only the monotonic clock, which is twice as fast as time.Now.
func (e *Env) Now() time.Time { return e.start.Add(e.Uptime()) }

// Err returns the reason why the node has stopped, or nil while it runs.
func (e *Env) Err() error {
	e.Mu.Lock()
	defer e.Mu.Unlock()
	return e.stopErr
}

// Uptime returns the time since the node was opened. It is never 0.
func (e *Env) Uptime() time.Duration { return e.Clock.Since(e.start) }

// UnreachableTimeout returns how long a replica must be silent before it is presumed dead. The timeout is longer than
// an election or a process restart takes.
func (e *Env) UnreachableTimeout() time.Duration { return max(3*e.ElectionTimeout, 3*time.Second) }

// Sleep waits until d has passed, one of the given channels (at most three) is ready, or the node stops. It reports
// whether the node is still running.
func (e *Env) Sleep(d time.Duration, wakeups ...<-chan struct{}) bool {
	t := e.Clock.Timer(d)
	defer t.Stop()
	var wake [3]<-chan struct{}
	copy(wake[:], wakeups)
	select {
	case <-t.C:
	case <-wake[0]:
	case <-wake[1]:
	case <-wake[2]:
	case <-e.Ctx.Done():
	}
	return e.Ctx.Err() == nil
}

// Go runs f in a goroutine that Close waits for. It reports false, without running f, if the node has stopped.
func (e *Env) Go(f func()) bool {
	if !e.TrackGoroutine() {
		return false
	}
	go func() {
		defer e.Goroutines.Done()
		f()
	}()
	return true
}

// TrackGoroutine adds one to e.Goroutines, so that Close waits until the caller calls e.Goroutines.Done. It reports
// false, and adds nothing, if the node has stopped.
func (e *Env) TrackGoroutine() bool {
	e.Mu.Lock()
	defer e.Mu.Unlock()
	if e.stopErr == nil {
		e.Goroutines.Add(1)
	}
	return e.stopErr == nil
}

// logFlushTimeout bounds the wait for a slow logger at shutdown.
const logFlushTimeout = time.Second
