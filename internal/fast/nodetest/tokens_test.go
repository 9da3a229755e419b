package fast_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/sessions"
)

// The next table numbers its clients from the ceiling on, so clients that never acquire count too.
func TestFastCeilingCoversClients(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		owner, ahead := x.nodes[1], uint64(3*limits.MaxTokenBlock)
		owned := fast.ProbeSlotAt(probe.Parts(owner).SlotOwner, x.slot)
		engine, view := owned.Log(), owned.View
		var next uint64
		view(func(state lockfsm.View) { next, _ = state.NextClient() })
		enrol := wire.Command{Op: wire.Enroll, TTL: 60_000, Replica: next + ahead, Extras: &wire.Extras{Key: [16]byte{1}}}
		e := wire.Entry{Replica: 1, Epoch: 1, At: time.Now().UnixMilli(), Commands: []wire.Command{enrol}}
		require.NoError(t, engine.Propose(x.ctx, wire.AppendEntryWithMinVersion(wire.Version, nil, &e)))
		var client sessions.ID
		view(func(state lockfsm.View) { client = state.Client([16]byte{1}) })
		require.Equal(t, next+ahead, client.Replica)
		require.NoError(t, x.hold.Validate(x.ctx))
		synctest.Wait()
		slot, err := owner.Describe(x.ctx, fmt.Sprint(shard.OwnershipLockPrefix, x.slot))
		require.NoError(t, err)
		require.Greater(t, simtest.CounterOf(owner), slot.Holders[0].Token+fencing.Token(ahead))
	})
}
