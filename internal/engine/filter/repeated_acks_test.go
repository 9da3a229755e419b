package filter

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

func TestOnlyTheAnswerToACommitNoticeIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEngineSide()
		passes := func(m raftpb.Message) bool { return e.sends(m) == 1 }
		ack := func(shard, term, index uint64) raftpb.Message {
			return raftpb.Message{Type: raftpb.ReplicateResp, ShardID: shard, Term: term, LogIndex: index}
		}
		require.True(t, passes(ack(1, 1, 7)))
		require.True(t, passes(ack(2, 1, 7)), "another group")
		require.True(t, passes(raftpb.Message{Type: raftpb.HeartbeatResp, ShardID: 1, Term: 1, LogIndex: 7}))
		require.True(t, passes(raftpb.Message{Type: raftpb.ReplicateResp, ShardID: 1, Term: 1, LogIndex: 7, Reject: true}))
		require.False(t, passes(ack(1, 1, 7)))
		require.True(t, passes(ack(1, 1, 7)), "the leader asks again")
		require.True(t, passes(ack(1, 1, 7)))

		require.True(t, passes(ack(1, 1, 8)))
		require.True(t, passes(ack(1, 2, 8)), "another leader")
		<-time.After(repeatWindow)
		require.True(t, passes(ack(1, 2, 8)), "the first may have been lost")
	})
}
