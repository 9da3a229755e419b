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
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/queue"
)

// A client asks a slot for names of others, and for what no slot has. It is not listened to.
func TestClientsKeepToTheirSlot(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		ctx := simtest.Soon(t)
		c, err := simtest.OpenClient(ctx, quorumlock.Options{}, simtest.WithoutStreams(l.Dial)) // so that l.Last leads to the slot
		require.NoError(t, err)
		defer c.Close()
		h, err := c.Acquire(ctx, "fast/job")
		require.NoError(t, err)
		other := "fast/other"
		for shard.SlotOf(other) == shard.SlotOf("fast/job") {
			other += "s"
		}
		own, slot := h.Session().ID(), shard.SlotOf("fast/job")
		for what, command := range map[string]wire.Command{
			"a strict name":   {Op: wire.Acquire, Name: "job"},
			"another slot":    {Op: wire.Acquire, Name: other},
			"several names":   {Op: wire.AcquireWithOptions, Extras: &wire.Extras{Names: []string{"fast/job", "fast/job2"}}},
			"a scheduled job": {Op: wire.ClaimTick, Name: "fast/job", Extras: &wire.Extras{CallID: 1}},
		} {
			command.Session, command.RequestSeq, command.Mode = own.Seq, 1000, uint8(queue.Exclusive)
			require.NoError(t, h.Validate(ctx)) // over the last link
			synctest.Wait()
			var batch uint64
			fast.ProbeSlotAt(probe.Parts(l.Nodes[simtest.SlotOwner(l.Nodes[1], slot)]).SlotOwner, slot).View(func(state lockfsm.View) {
				batch = state.Registry().Process(own.Replica, own.Epoch).Batch + 1
			})
			l.Mu.Lock()
			end := l.Last
			l.Mu.Unlock()
			require.NoError(t, end.Send(protocol.GroupFrame(protocol.FrameEntry, 0, wire.AppendEntry(nil, &wire.Entry{Replica: own.Replica, Epoch: own.Epoch, Batch: batch, Commands: []wire.Command{command}}))))
			testenv.Eventually(t, "it needs another link after "+what, func() bool {
				l.Mu.Lock()
				defer l.Mu.Unlock()
				return l.Last != end
			})
		}
		for info, err := range c.List(ctx, "") {
			require.NoError(t, err)
			require.Contains(t, []string{"fast/job", shard.SlotName(shard.SlotOf("fast/job"))}, info.Name)
		}
		require.NoError(t, h.Release(ctx))
	})
}

// The link to a paused slot shares its connection with the client's own, whose calls must not wait behind it.
func TestPausedSlotDelaysNoOtherStream(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx, slot := simtest.Soon(t), shard.SlotOf("fast/job")
		owner := simtest.SlotOrder(l.Nodes[1], slot)[0]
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
