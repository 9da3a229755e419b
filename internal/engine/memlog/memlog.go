// Package memlog implements an in-memory log for a group with a single replica. An entry is applied as soon as it is
// proposed, and the state is lost when the process exits. The fast tier, whose locks live in one replica's memory
// instead of the Raft log, has such a log for each of its slots (shards).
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

	mu      sync.Mutex    // guards the fields below; held while an entry is applied
	index   uint64        // index of the last entry
	resumed chan struct{} // closed by Resume; nil unless the log is paused
}

// New returns a log for the given replica. Start must be called before its first use.
func New(replica uint64) *Log { return &Log{replica: replica} }

// Start attaches the state machine. The log calls admit before each entry and each barrier, never concurrently. If
// admit returns an error, the call fails with that error and nothing is applied. If it returns a channel, the entry
// waits until the channel is closed, and admit is called again.
func (l *Log) Start(m raft.StateMachine, admit func() (retry <-chan struct{}, err error)) {
	l.machine, l.admit = m, admit
}

// Pause blocks further entries until Resume is called. When Pause returns, no entry is being applied.
func (l *Log) Pause() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.resumed == nil {
		l.resumed = make(chan struct{})
	}
}

// Resume undoes Pause.
func (l *Log) Resume() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.resumed != nil {
		close(l.resumed)
		l.resumed = nil
	}
}

// Propose implements raft.Log. It applies the entry in the calling goroutine, once the log admits it.
func (l *Log) Propose(ctx context.Context, entry []byte) error {
	return l.run(ctx, func() {
		l.index++
		l.machine.Apply([]raft.Entry{{Index: l.index, Cmd: entry}})
	})
}

// TryPropose is like Propose, but returns ErrWouldBlock instead of waiting.
func (l *Log) TryPropose(entry []byte) error {
	return l.TryApply(func(index uint64) { l.machine.Apply([]raft.Entry{{Index: index, Cmd: entry}}) })
}

// TryApply is like TryPropose, for a caller that updates the state machine itself. apply receives the index of the entry.
func (l *Log) TryApply(apply func(index uint64)) error {
	retry, err := l.tryRun(func() {
		l.index++
		apply(l.index)
	})
	if retry != nil {
		return ErrWouldBlock
	}
	return err
}

// Barrier implements raft.Log. Every entry is already applied, so the barrier only waits to be admitted.
func (l *Log) Barrier(ctx context.Context) error { return l.run(ctx, func() {}) }

// Leader implements raft.Log. The only replica is always the leader, in term 1.
func (l *Log) Leader() (replica, term uint64) { return l.replica, 1 }

// InContact implements raft.Log. It always returns true.
func (l *Log) InContact() bool { return true }

// Log returns l for any group index, so that l can stand in for a set of logs, one per group.
func (l *Log) Log(int) raft.Log { return l }

// RoundTrip returns 0, since no entry leaves the process.
func (l *Log) RoundTrip() time.Duration { return 0 }

// Close pauses the log, which has no resources to release.
func (l *Log) Close() error {
	l.Pause()
	return nil
}

// run calls f with l.mu held, after waiting until the log is running and admit succeeds.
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

// tryRun is like run, but instead of waiting it returns a channel that is closed when the caller should retry.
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
