package lockfsmtest

import (
	"fmt"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// SampleState returns a state machine with holders, waiters, a job, and processes with and without sessions.
func SampleState() *lockfsm.FSM {
	f := lockfsm.New(wire.Version)
	apply(f, wire.Entry{}, wire.Command{Op: wire.Boot})
	apply(f, wire.Entry{Replica: 2, Epoch: 1}, wire.Command{Op: wire.Boot})
	commands := []wire.Command{{Op: wire.Open, Session: 1, TTL: 10_000, Owner: "me"}}
	for i := range uint64(40) {
		commands = append(commands, wire.Command{Op: wire.Acquire, Session: 1, RequestSeq: i + 1,
			Name: fmt.Sprintf("lock/%d", i/2), Mode: 1, Wait: true, MaxWaiters: 10})
	}
	commands = append(commands, wire.Command{Op: wire.Publish, Session: 1, RequestSeq: 1, NameHash: lockfsm.Hash("lock/0"), Extras: &wire.Extras{Value: "v"}},
		wire.Command{Op: wire.ClaimTick, Name: "job", Extras: &wire.Extras{Tick: 7, CallID: 2}})
	apply(f, wire.Entry{Batch: 1, At: 1_700_000_000_000}, commands...)
	return f
}

func apply(f *lockfsm.FSM, e wire.Entry, commands ...wire.Command) {
	e.Commands = commands
	if e.Replica == 0 {
		e.Replica, e.Epoch = 1, 1
	}
	f.Apply(wire.AppendEntry(nil, &e))
}
