package filter

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

func TestResendsWaitForTwoRoundTrips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEngineSide()
		e.cfg.RoundTrip = func(uint64) time.Duration { return time.Second }
		passes := func(m raftpb.Message) bool { return e.sends(m) == 1 }
		replicate := func(shard, term, before uint64, entries int, commit uint64) raftpb.Message {
			m := replicates(shard, 2, before, before+uint64(entries), commit)
			m.Term = term
			return m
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
