package session

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A call whose batch was applied without its answer being seen is settled, once, and
// none that was not applied.
func TestCalls(t *testing.T) {
	var c callTable
	command := func() (x *pendingCall) { return c.add(wire.Command{Op: wire.RequestYield, Extras: &wire.Extras{}}) }
	a, b, unsent := command(), command(), command()
	require.Equal(t, []uint64{1, 2, 3}, []uint64{a.command.Extras.CallID, b.command.Extras.CallID, unsent.command.Extras.CallID})
	c.markSent(1, 7)
	c.markSent(2, 8)
	c.markSent(99, 8) // of another life, or a start
	var asked []uint64
	outcome := func(x wire.Command) lockfsm.Cause {
		asked = append(asked, x.Extras.CallID)
		return lockfsm.CauseNotFound
	}
	c.completeApplied(6, outcome)
	require.Empty(t, asked)
	c.completeApplied(7, outcome)
	c.completeApplied(7, outcome)
	require.Equal(t, []uint64{1}, asked)
	require.Equal(t, Reply{Cause: lockfsm.CauseNotFound}, <-a.reply)
	c.complete(2, Reply{})
	c.complete(2, Reply{Cause: lockfsm.CauseNotFound})
	c.complete(42, Reply{})
	require.Equal(t, Reply{}, <-b.reply)
	c.completeApplied(100, outcome)
	require.Equal(t, []uint64{1}, asked, "what has its answer is not settled, nor what was never sent")
	require.Len(t, c.pending, 1)
}
