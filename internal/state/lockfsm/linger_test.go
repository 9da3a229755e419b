package lockfsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// The owner of a slot reserves a fixed number of blocks for an entry, however many lingering holds that grants and ends.
func TestOneEntryOfASlotSpendsFewBlocks(t *testing.T) {
	const first, holds = 1000, 100
	f := New(wire.Version)
	f.InitSlot(0, first)
	f.Apply(wire.AppendEntryWithMinVersion(wire.Version, nil, &wire.Entry{Replica: 1, Epoch: 1, Commands: []wire.Command{{Op: wire.Boot}}}))
	e := wire.Entry{Replica: 1, Epoch: 1, Batch: 1}
	for i := uint64(1); i <= holds; i++ {
		e.Commands = append(e.Commands,
			wire.Command{Op: wire.Open, Session: i, TTL: 60_000},
			wire.Command{Op: wire.AcquireCached, Session: i, RequestSeq: i, Mode: uint8(queue.Exclusive), Extras: &wire.Extras{Names: []string{"fast/job"}}},
			wire.Command{Op: wire.Evict, Extras: &wire.Extras{CallID: i, Target: sessions.ID{Replica: 1, Epoch: 1, Seq: i}, By: "ops"}})
	}
	f.Apply(wire.AppendEntry(nil, &e))
	require.Greater(t, int(f.token), first+wire.TokensPerCachedLock, "the first holds linger")
	require.LessOrEqual(t, int(f.token), first+3*wire.TokensPerCachedLock+holds)
}
