package main

// The API since d59d7776. Earlier releases are built without this file.

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// windDown is how long a function works after its term has ended. A member that took the key too early would overlap with it.
const windDown = 100 * time.Millisecond

// leaveSpread ends the call that JoinSpread has begun, and returns its result.
var leaveSpread func() error

// reportLoad reports so many units in each millisecond, until ctx ends. progress.go sets it.
var reportLoad = func(context.Context, *election.Term, int) {}

// JoinSpread calls election.Spread in the background. Each key that works runs until its term ends.
func (d *Driver) JoinSpread(s protocol.Spread, _ *protocol.None) error {
	journal, err := os.OpenFile(s.Journal, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	list := func(context.Context) ([]string, error) { return slices.Concat(s.Keys, s.Failing), nil }
	lead := func(ctx context.Context, key string, term *election.Term) error {
		record := func(kind protocol.EventKind) {
			event := protocol.Event{Kind: kind, Process: s.Process, Key: key, Token: uint64(term.Token())}
			if err := json.NewEncoder(journal).Encode(event); err != nil {
				panic(err)
			}
		}
		if _, err := os.Stat(s.Repaired); err != nil && slices.Contains(s.Failing, key) {
			record(protocol.Failed)
			return errors.New("the test wants this key to fail")
		}
		record(protocol.Started)
		defer record(protocol.Ended)
		go reportLoad(ctx, term, s.Loads[key])
		<-ctx.Done()
		time.Sleep(windDown)
		return ctx.Err()
	}
	ctx, cancel := context.WithCancel(ctx)
	result := make(chan error, 1)
	leaveSpread = func() error {
		cancel()
		return <-result
	}
	go func() { result <- election.Spread(ctx, d.node, s.Prefix, list, lead) }()
	return nil
}

// Values returns what the holders of a lock publish.
func (d *Driver) Values(name string, values *[]string) error {
	info, err := d.node.Describe(ctx, name)
	for _, h := range info.Holders {
		*values = append(*values, string(h.Value))
	}
	return err
}

func (d *Driver) LeaveSpread(protocol.None, *protocol.None) error {
	if err := leaveSpread(); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}
