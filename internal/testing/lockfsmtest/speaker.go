// Package lockfsmtest has what tests of the rules and of their users share.
package lockfsmtest

import (
	"fmt"
	"testing"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
)

// A speaker is one process that says a great deal to a state machine.
type Speaker struct {
	t     testing.TB
	f     *lockfsm.FSM
	Entry wire.Entry // that it says next
	buf   []byte
}

func NewSpeaker(t testing.TB, f *lockfsm.FSM, replica uint64, ids ...uint64) *Speaker {
	s := &Speaker{t: t, f: f, Entry: wire.Entry{Replica: replica, Epoch: 1}}
	f.Apply(wire.AppendEntry(nil, &wire.Entry{Replica: replica, Epoch: 1, Commands: []wire.Command{{Op: wire.Boot}}}))
	for _, id := range ids {
		s.Say(wire.Command{Op: wire.Open, Session: id, TTL: 10_000, Owner: "owner"})
	}
	s.Flush()
	return s
}

// say puts a command into the present batch, and applies that when it is full.
func (s *Speaker) Say(c wire.Command) {
	s.Entry.Commands = append(s.Entry.Commands, c)
	if len(s.Entry.Commands) == 4096 {
		s.Flush()
	}
}

// flush applies the present batch. Each of its commands has one effect at least.
func (s *Speaker) Flush() []lockfsm.Effect {
	n := len(s.Entry.Commands)
	if n == 0 {
		return nil
	}
	s.Entry.Batch++
	s.buf = wire.AppendEntry(s.buf[:0], &s.Entry)
	s.Entry.Commands = s.Entry.Commands[:0]
	effects := s.f.Apply(s.buf)
	if len(effects) <= n || effects[0].Cause != 0 {
		s.t.Fatalf("%d effects of %d commands: %v", len(effects), n, effects[0])
	}
	return effects
}

func (s *Speaker) Acquire(session, hold uint64, name string) {
	s.Say(wire.Command{Op: wire.Acquire, Session: session, Hold: hold, Name: name, Mode: 1, Wait: true, Limit: wire.MaxWaiters})
}

func (s *Speaker) Release(session, hold uint64, name string) {
	s.Say(wire.Command{Op: wire.Release, Session: session, Hold: hold, Lock: lockfsm.Hash(name)})
}

func (s *Speaker) Take(session, hold uint64, name string, mode queue.Mode, permits, of uint64) {
	s.Say(wire.Command{Op: wire.Take, Session: session, Hold: hold, Mode: uint8(mode), Wait: true, Limit: wire.MaxWaiters,
		More: &wire.More{Names: []string{name}, MaxWaits: wire.MaxWaiters, Permits: permits, Of: of}})
}

// Pairs makes entries of 32 acquires and the releases of what they take, of names
// that are spread over the whole table.
func (s *Speaker) Pairs(entries int, hold *uint64) (log [][]byte) {
	for range entries {
		s.Entry.Batch++
		s.Entry.Commands = s.Entry.Commands[:0]
		for k := range uint64(32) {
			name := fmt.Sprintf("job/%056d", (*hold+k)%(1<<16))
			s.Entry.Commands = append(s.Entry.Commands, wire.Command{Op: wire.Acquire, Session: 1, Hold: *hold + k + 1, Name: name, Mode: 1})
		}
		for k := range uint64(32) {
			c := s.Entry.Commands[k]
			s.Entry.Commands = append(s.Entry.Commands, wire.Command{Op: wire.Release, Session: 1, Hold: c.Hold, Lock: lockfsm.Hash(c.Name)})
		}
		*hold += 32
		log = append(log, wire.AppendEntry(nil, &s.Entry))
	}
	s.Entry.Commands = s.Entry.Commands[:0]
	return log
}
