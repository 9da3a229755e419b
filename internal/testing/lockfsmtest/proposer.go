// Package lockfsmtest provides helpers for tests of package lockfsm and of the packages that use it.
package lockfsmtest

import (
	"fmt"
	"testing"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
)

// A Proposer simulates one process that applies many batches of commands to a state machine.
type Proposer struct {
	t     testing.TB
	f     *lockfsm.FSM
	Entry wire.Entry // the batch being built
	buf   []byte
}

// NewProposer boots a process with the given replica ID in f, and opens the sessions with the given numbers.
func NewProposer(t testing.TB, f *lockfsm.FSM, replica uint64, ids ...uint64) *Proposer {
	p := &Proposer{t: t, f: f, Entry: wire.Entry{Replica: replica, Epoch: 1}}
	f.Apply(wire.AppendEntry(nil, &wire.Entry{Replica: replica, Epoch: 1, Commands: []wire.Command{{Op: wire.Boot}}}))
	for _, id := range ids {
		p.Add(wire.Command{Op: wire.Open, Session: id, TTL: 10_000, Owner: "owner"})
	}
	p.Flush()
	return p
}

// Add appends a command to the current batch, and applies the batch when it is full.
func (p *Proposer) Add(c wire.Command) {
	p.Entry.Commands = append(p.Entry.Commands, c)
	if len(p.Entry.Commands) == 4096 {
		p.Flush()
	}
}

// Flush applies the current batch, and fails the test unless there is at least one effect per command.
func (p *Proposer) Flush() []lockfsm.Effect {
	n := len(p.Entry.Commands)
	if n == 0 {
		return nil
	}
	p.Entry.Batch++
	p.buf = wire.AppendEntry(p.buf[:0], &p.Entry)
	p.Entry.Commands = p.Entry.Commands[:0]
	effects := p.f.Apply(p.buf)
	if len(effects) <= n || effects[0].Cause != 0 {
		p.t.Fatalf("%d effects of %d commands: %v", len(effects), n, effects[0])
	}
	return effects
}

// Acquire adds a blocking request for an exclusive lock.
func (p *Proposer) Acquire(session, hold uint64, name string) {
	p.Add(wire.Command{Op: wire.Acquire, Session: session, RequestSeq: hold, Name: name, Mode: 1, Wait: true, MaxWaiters: wire.MaxWaiters})
}

// Release adds the release of a hold.
func (p *Proposer) Release(session, hold uint64, name string) {
	p.Add(wire.Command{Op: wire.Release, Session: session, RequestSeq: hold, NameHash: lockfsm.Hash(name)})
}

// Take adds a blocking request in any mode.
func (p *Proposer) Take(session, hold uint64, name string, mode queue.Mode, permits, of uint64) {
	p.Add(wire.Command{Op: wire.AcquireWithOptions, Session: session, RequestSeq: hold, Mode: uint8(mode), Wait: true, MaxWaiters: wire.MaxWaiters,
		Extras: &wire.Extras{Names: []string{name}, MaxWaitsPerSession: wire.MaxWaiters, Permits: permits, Total: of}})
}

// AcquireReleaseEntries returns encoded entries that each acquire and release 32 locks. The names are spread over the
// whole lock table.
func (p *Proposer) AcquireReleaseEntries(entries int, hold *uint64) (log [][]byte) {
	for range entries {
		p.Entry.Batch++
		p.Entry.Commands = p.Entry.Commands[:0]
		for k := range uint64(32) {
			name := fmt.Sprintf("job/%056d", (*hold+k)%(1<<16))
			p.Entry.Commands = append(p.Entry.Commands, wire.Command{Op: wire.Acquire, Session: 1, RequestSeq: *hold + k + 1, Name: name, Mode: 1})
		}
		for k := range uint64(32) {
			c := p.Entry.Commands[k]
			p.Entry.Commands = append(p.Entry.Commands, wire.Command{Op: wire.Release, Session: 1, RequestSeq: c.RequestSeq, NameHash: lockfsm.Hash(c.Name)})
		}
		*hold += 32
		log = append(log, wire.AppendEntry(nil, &p.Entry))
	}
	p.Entry.Commands = p.Entry.Commands[:0]
	return log
}
