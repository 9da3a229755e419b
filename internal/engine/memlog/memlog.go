// Package memlog is the log of a group that has one replica and no disk. An entry is applied as soon as it is proposed,
// and the state is lost with the process. Each slot of the fast tier has such a log.
package memlog

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// ErrWouldBlock is returned by TryPropose when the log cannot apply an entry now. Nothing was applied.
var ErrWouldBlock = errors.New("quorumlock: the slot cannot apply an entry now")

// A Log implements raft.Log for a single replica, which is always the leader.
type Log struct {
	replica uint64
	machine raft.StateMachine
	admit   func() (retry <-chan struct{}, err error)

	mu      sync.Mutex
	index   uint64        // of the last entry
	resumed chan struct{} // closed by Resume; nil unless the log is stopped
}

// New returns the log of a replica. Start must be called before its first use.
func New(replica uint64) *Log { return &Log{replica: replica} }

// Start connects the state machine. The log calls admit before each entry and each barrier, never concurrently. An error
// drops the entry. If admit returns a channel, the entry waits until that is closed, and admit is called again.
func (l *Log) Start(m raft.StateMachine, admit func() (retry <-chan struct{}, err error)) {
	l.machine, l.admit = m, admit
}

// Stop makes further entries wait. When it returns, no entry is being applied.
func (l *Log) Stop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.resumed == nil {
		l.resumed = make(chan struct{})
	}
}

// Resume undoes Stop.
func (l *Log) Resume() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.resumed != nil {
		close(l.resumed)
		l.resumed = nil
	}
}

// Propose implements raft.Log.
func (l *Log) Propose(ctx context.Context, entry []byte) error {
	return l.run(ctx, func() { l.applyLocked(entry) })
}

// TryPropose is like Propose, but returns ErrWouldBlock instead of waiting.
func (l *Log) TryPropose(entry []byte) error {
	retry, err := l.tryRun(func() { l.applyLocked(entry) })
	if retry != nil {
		return ErrWouldBlock
	}
	return err
}

// Apply is like Propose for a caller that changes the state machine itself. apply gets the index of the entry.
func (l *Log) Apply(ctx context.Context, apply func(index uint64)) error {
	return l.run(ctx, func() {
		l.index++
		apply(l.index)
	})
}

// Barrier implements raft.Log. Every entry is applied already, so it only needs to be admitted.
func (l *Log) Barrier(ctx context.Context) error { return l.run(ctx, func() {}) }

// Leader implements raft.Log.
func (l *Log) Leader() (replica, term uint64) { return l.replica, 1 }

// InContact implements raft.Log.
func (l *Log) InContact() bool { return true }

// Log returns l, the log of the only group.
func (l *Log) Log(int) raft.Log { return l }

// RoundTrip returns 0, since no entry leaves the process.
func (l *Log) RoundTrip(int) time.Duration { return 0 }

// Close stops the log.
func (l *Log) Close() error {
	l.Stop()
	return nil
}

func (l *Log) applyLocked(entry []byte) {
	l.index++
	l.machine.Apply([]raft.Entry{{Index: l.index, Cmd: entry}})
}

// run calls f with l.mu held, once the log runs and admits it.
func (l *Log) run(ctx context.Context, f func()) error {
	for {
		retry, err := l.tryRun(f)
		if retry == nil {
			return err
		}
		select {
		case <-retry:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (l *Log) tryRun(f func()) (retry <-chan struct{}, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.resumed != nil {
		return l.resumed, nil
	}
	if retry, err = l.admit(); retry == nil && err == nil {
		f()
	}
	return retry, err
}
