package fast_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/queue"
)

// A client asks a slot for names of others, and for what no slot has. It is not listened to.
func TestClientsKeepToTheirSlot(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		c := client()
		h, err := c.Acquire(simtest.Soon(t), "fast/job")
		require.NoError(t, err)
		other := "fast/other"
		for shard.SlotOf(other) == shard.SlotOf("fast/job") {
			other += "s"
		}
		toSlot := protocol.JSONFrame(protocol.FrameSlot, protocol.SlotHello{Slot: shard.SlotOf("fast/job")})
		for what, command := range map[string]wire.Command{
			"a strict name":   {Op: wire.Acquire, Name: "job"},
			"another slot":    {Op: wire.Acquire, Name: other},
			"several names":   {Op: wire.AcquireWithOptions, Extras: &wire.Extras{Names: []string{"fast/job", "fast/job2"}}},
			"a scheduled job": {Op: wire.ClaimTick, Name: "fast/job", Extras: &wire.Extras{CallID: 1}},
		} {
			command.Session, command.RequestSeq, command.Mode = simtest.ForgedOpen.Session, 1, uint8(queue.Exclusive)
			f := simtest.Forge(l, t, toSlot)
			f.Say(0, simtest.ForgedOpen)
			f.Say(0, command)
			saidAt := time.Now()
			for _, err := f.Receive(); err == nil; _, err = f.Receive() {
			}
			require.Zero(t, time.Since(saidAt), "its link outlasts %s", what)
		}
		for info, err := range c.List(simtest.Soon(t), "") {
			require.NoError(t, err)
			require.Contains(t, []string{"fast/job", shard.SlotName(shard.SlotOf("fast/job"))}, info.Name)
		}
		require.NoError(t, h.Release(simtest.Soon(t)))
	})
}

// The link to a paused slot shares its connection with the client's own, whose calls must not wait behind it.
func TestPausedSlotDelaysNoOtherStream(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx, slot := simtest.Soon(t), shard.SlotOf("fast/job")
		owner := simtest.SlotOrder(l.Nodes[1])[0]
		l.Way.SetReachable(owner)
		_, err := l.Nodes[owner].Describe(ctx, "fast/job")
		require.NoError(t, err)
		c := client()
		h, err := c.Acquire(ctx, "fast/job")
		require.NoError(t, err)
		synctest.Wait()
		paused := fast.ProbeSlotAt(probe.Parts(l.Nodes[owner]).SlotOwner, slot)
		require.True(t, paused.Pause(ctx))
		released := make(chan error, 1)
		go func() { released <- h.Release(ctx) }()
		synctest.Wait()

		began := time.Now()
		_, err = c.Acquire(ctx, "job")
		took, early := time.Since(began), len(released)
		paused.Resume()
		require.NoError(t, err)
		require.Zero(t, took)
		require.Zero(t, early)
		require.NoError(t, <-released)
	})
}
