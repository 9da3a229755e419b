// Package memlog is the log of a group that has one replica and nothing on disk: an entry is applied as soon as it is
// proposed, and the state is lost with the process.
package memlog

import (
	"context"
	"sync"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/link"
)

// A Log is the engine of its one group, and the host of that engine.
type Log struct {
	link.Host // for all that takes other replicas

	replica uint64
	machine raft.StateMachine
	admit   func() (later <-chan struct{}, err error)

	mu      sync.Mutex
	index   uint64
	stopped chan struct{} // closed once entries are applied again; nil while they are
}

var _ raft.Host = (*Log)(nil)

// New returns the log of a replica. It asks admit before each entry, one at a time. An error drops the entry. If admit returns a
// channel, it is asked again once that is closed.
func New(replica uint64, m raft.StateMachine, admit func() (later <-chan struct{}, err error)) *Log {
	return &Log{Host: link.Host{NotReplica: raft.ErrClosed}, replica: replica, machine: m, admit: admit}
}

// Stop has no further entry applied: those that come wait. Those that are under way are applied, once it has returned.
func (l *Log) Stop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopped == nil {
		l.stopped = make(chan struct{})
	}
}

// Resume takes Stop back.
func (l *Log) Resume() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopped != nil {
		close(l.stopped)
		l.stopped = nil
	}
}

// Apply has apply change the state in the place of the next entry.
func (l *Log) Apply(ctx context.Context, apply func(index uint64)) error {
	return l.do(ctx, func() {
		l.index++
		apply(l.index)
	})
}

// Group implements raft.Host.
func (l *Log) Group(int) raft.Engine { return engine{l} }

// Close implements raft.Host.
func (l *Log) Close() error {
	l.Stop()
	return nil
}

type engine struct{ l *Log }

func (e engine) Propose(ctx context.Context, entry []byte) error {
	return e.l.Apply(ctx, func(index uint64) { e.l.machine.Apply([]raft.Entry{{Index: index, Cmd: entry}}) })
}

// Barrier returns nil if the log still counts.
func (e engine) Barrier(ctx context.Context) error { return e.l.do(ctx, func() {}) }

// do does something with the lock held, once it is admitted.
func (l *Log) do(ctx context.Context, what func()) error {
	for {
		later, err := l.try(what)
		if later == nil {
			return err
		}
		select {
		case <-later:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (l *Log) try(what func()) (later <-chan struct{}, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopped != nil {
		return l.stopped, nil
	}
	if later, err = l.admit(); later == nil && err == nil {
		what()
	}
	return later, err
}

func (e engine) Leader() (replica, term uint64)                    { return e.l.replica, 1 }
func (e engine) Hears() bool                                       { return true }
func (e engine) Snapshotted() uint64                               { return 0 }
func (e engine) Successors() []uint64                              { return nil }
func (e engine) Members() map[uint64]string                        { return map[uint64]string{e.l.replica: ""} }
func (e engine) Transfer(context.Context, uint64) error            { return raft.ErrClosed }
func (e engine) Change(context.Context, uint64, raft.Change) error { return raft.ErrClosed }
func (e engine) Membership(context.Context) (raft.Membership, error) {
	return raft.Membership{Members: []raft.Member{{ID: e.l.replica, Voting: true}}}, nil
}
