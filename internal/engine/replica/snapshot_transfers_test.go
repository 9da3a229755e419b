package replica

import (
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestSecondTransferOfAGroupWaitsForTheFirst(t *testing.T) {
	for name, tt := range map[string]struct {
		index             uint64
		confirmed, needed bool
	}{
		"a duplicate":      {index: 7, confirmed: true},
		"a newer snapshot": {index: 8, confirmed: true, needed: true},
		"after a failure":  {index: 7, needed: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var all snapshotTransfers
				start := func(shard, index uint64) (*outgoingSnapshot, chan bool) {
					o, err := all.start(t.Context(), 2)
					require.NoError(t, err)
					result := make(chan bool, 1)
					go func() {
						if needed, err := o.awaitTurnAndCheckNeeded(t.Context(), &raftpb.Chunk{ShardID: shard, Index: index}); err == nil {
							result <- needed
						}
					}()
					synctest.Wait()
					return o, result
				}
				first, _ := start(1, 7)
				second, needed := start(1, tt.index)
				other, otherNeeded := start(2, 7)
				require.Empty(t, needed)
				require.True(t, <-otherNeeded)

				if tt.confirmed {
					first.confirm(7)
				}
				first.finish()
				require.Equal(t, tt.needed, <-needed)
				second.finish()
				other.finish()
				require.Empty(t, all.followers)
			})
		})
	}
}

// An acknowledgement does not prove that the follower's engine kept the snapshot.
func TestAcknowledgedSnapshotIsSentAgainIfTheEngineInsists(t *testing.T) {
	var all snapshotTransfers
	other, err := all.start(t.Context(), 2) // of another group: it keeps the follower's queue alive
	require.NoError(t, err)
	defer other.finish()
	for attempt, want := range []bool{true, false, true} {
		o, err := all.start(t.Context(), 2)
		require.NoError(t, err)
		needed, err := o.awaitTurnAndCheckNeeded(t.Context(), &raftpb.Chunk{ShardID: 1, Index: 7})
		require.NoError(t, err)
		require.Equal(t, want, needed, "attempt %d", attempt)
		if needed {
			o.confirm(7)
		}
		o.finish()
	}
}

func TestDiscardedSnapshotIsAcknowledgedAndLogged(t *testing.T) {
	log := &testenv.Lines{}
	w := &raftTransport{logger: slog.New(slog.NewTextHandler(log, nil)), shouldLog: func(string) bool { return true },
		handleChunk: func(raftpb.Chunk) bool { return false }}
	require.Error(t, w.storeChunk(raftpb.Chunk{From: 2, ChunkId: 0, ChunkCount: 2}))
	require.NoError(t, w.storeChunk(raftpb.Chunk{From: 2, ChunkId: 1, ChunkCount: 2}))
	require.Equal(t, 1, log.Count("snapshot discarded"), log)
}
