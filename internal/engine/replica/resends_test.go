package replica

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

func TestResendsWaitForTwoRoundTrips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f resendFilter
		passes := func(m raftpb.Message) bool {
			batch := raftpb.MessageBatch{Requests: []raftpb.Message{m}}
			return len(f.filterOutgoing(batch, func() time.Duration { return time.Second }).Requests) == 1
		}
		replicate := func(shard, term, before uint64, entries int, commit uint64) raftpb.Message {
			return raftpb.Message{Type: raftpb.Replicate, ShardID: shard, Term: term, LogIndex: before, Entries: make([]raftpb.Entry, entries), Commit: commit}
		}
		require.True(t, passes(replicate(1, 1, 7, 2, 7)))
		require.True(t, passes(replicate(2, 1, 7, 2, 7)), "another group")
		require.True(t, passes(raftpb.Message{Type: raftpb.Heartbeat, ShardID: 1, Term: 1, LogIndex: 9, Commit: 7}))
		require.False(t, passes(replicate(1, 1, 7, 3, 7)), "the same entries, and one more")
		require.False(t, passes(replicate(1, 1, 9, 0, 7)), "nothing new")
		time.Sleep(2*time.Second - time.Millisecond)
		require.False(t, passes(replicate(1, 1, 9, 0, 7)))
		time.Sleep(time.Millisecond)
		require.True(t, passes(replicate(1, 1, 9, 0, 7)), "the first may have been lost")

		require.True(t, passes(replicate(1, 1, 9, 0, 9)), "a commit notice")
		require.True(t, passes(replicate(1, 1, 9, 1, 9)), "the next entry")
		require.True(t, passes(replicate(1, 1, 7, 3, 9)), "after a rejection")
		require.True(t, passes(replicate(1, 2, 7, 3, 9)), "another term")
	})
}
