package main

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

// A scriptedSystem answers acquires with a function, to test the load generators in virtual time.
type scriptedSystem func(ctx context.Context, caller int, name string) error

func (scriptedSystem) about() string { return "scripted" }
func (scriptedSystem) stop()         {}

func (s scriptedSystem) lockers(_ context.Context, n int, _ string, _ bool) (ls []locker, _ error) {
	for caller := range n {
		ls = append(ls, scriptedLocker{s, caller})
	}
	return ls, nil
}

type scriptedLocker struct {
	acquire scriptedSystem
	caller  int
}

func (l scriptedLocker) lock(ctx context.Context, name string) (func(context.Context) error, error) {
	return func(context.Context) error { return nil }, l.acquire(ctx, l.caller, name)
}

func TestEachCallerUses64NamesOfItsOwn(t *testing.T) {
	for do, callers := range map[string]int{"pairs": 3, "latency": 1} {
		synctest.Test(t, func(t *testing.T) {
			used := []map[string]bool{{}, {}, {}}
			h := host{sys: scriptedSystem(func(_ context.Context, caller int, name string) error {
				used[caller][strings.TrimPrefix(name, quorumlock.FastPrefix)] = true
				time.Sleep(time.Millisecond)
				return nil
			})}
			o := order{Do: do, Where: everywhere, Callers: callers, For: 6 * time.Second}
			require.NoError(t, h.do(t.Context(), o, new(reply)))
			all := make(map[string]bool)
			for _, names := range used[:callers] {
				require.Len(t, names, 64, do)
				for name := range names {
					require.Len(t, name, nameLen)
					all[name] = true
				}
			}
			require.Len(t, all, 64*callers, do)
		})
	}
}

func TestACallersFastNamesSpreadOverAllSlots(t *testing.T) {
	members, err := initialMembers(1)
	require.NoError(t, err)
	node, err := quorumlock.Open(nodeOptions(t.TempDir(), "", 1, members, 1))
	require.NoError(t, err)
	defer node.Close()
	require.NoError(t, node.Ready(t.Context()))
	names := variedNames(quorumlock.FastPrefix, instancesJob, 0)
	for range namesPerCaller {
		_, err := node.TryAcquire(t.Context(), names.next())
		require.NoError(t, err)
	}
	slots, err := node.Slots(t.Context())
	require.NoError(t, err)
	require.Len(t, slots, 8)
	for _, slot := range slots {
		require.Positive(t, slot.Holds)
		require.LessOrEqual(t, slot.Holds, namesPerCaller/4)
	}
	for _, name := range nameInEachSlot(0) {
		_, err := node.TryAcquire(t.Context(), name)
		require.NoError(t, err)
	}
	after, err := node.Slots(t.Context())
	require.NoError(t, err)
	for i, slot := range after {
		require.Equal(t, slots[i].Holds+1, slot.Holds, "nameInEachSlot")
	}
}
