package filter

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

// replicates is a message of leader 1 in term 5 to a follower, with entries behind an index up to last.
func replicates(shard, to, before, last, commit uint64) raftpb.Message {
	m := raftpb.Message{Type: raftpb.Replicate, ShardID: shard, From: 1, To: to, Term: 5, LogIndex: before, Commit: commit}
	for i := before + 1; i <= last; i++ {
		m.Entries = append(m.Entries, raftpb.Entry{Index: i, Term: 5})
	}
	return m
}

func confirms(shard, from, last uint64) raftpb.Message {
	return raftpb.Message{Type: raftpb.ReplicateResp, ShardID: shard, From: from, To: 1, Term: 5, LogIndex: last}
}

func beats(shard, from, hint uint64) raftpb.Message {
	return raftpb.Message{Type: raftpb.HeartbeatResp, ShardID: shard, From: from, To: 1, Term: 5, Hint: hint}
}

func TestFlowControl(t *testing.T) {
	withFilters(t, "leaves alone what is no portion", func(t *testing.T, e *engineSide) {
		require.Equal(t, 3, e.sends(replicates(1, 2, 10, 12, 11), replicates(1, 2, 12, 12, 12), beats(1, 2, 0)))
		results := []raftpb.Message{confirms(1, 2, 12), beats(1, 2, 0)}
		require.Equal(t, results, e.hears(slices.Clone(results)...))
	})
	withFilters(t, "one portion at a time", func(t *testing.T, e *engineSide) {
		require.Equal(t, 1, e.sends(replicates(1, 2, 10, 20, 99)))
		require.Empty(t, e.hears(confirms(1, 2, 20)), "the engine would send more at each entry")
		synctest.Wait()
		require.Len(t, e.heard, 1)
		m := e.heard[0].messages
		require.Len(t, m, 3)
		require.Equal(t, confirms(1, 2, 20), m[0])
		require.Equal(t, raftpb.Unreachable, m[1].Type)
		require.Equal(t, beats(1, 2, 0), m[2])
		require.Equal(t, [][3]uint64{{1, 2, 21}}, e.skipped)
		require.Equal(t, []raftpb.Message{confirms(1, 2, 20)}, e.hears(confirms(1, 2, 20)), "nothing is under way")
	})
	withFilters(t, "pauses between the portions of all", func(t *testing.T, e *engineSide) {
		for replica := uint64(2); replica <= 4; replica++ {
			for shard := uint64(1); shard <= 2; shard++ {
				e.sends(replicates(shard, replica, 10, 20, 99))
				require.Empty(t, e.hears(confirms(shard, replica, 20)))
			}
		}
		time.Sleep(time.Second)
		synctest.Wait()
		require.Len(t, e.heard, 6)
		for i, h := range e.heard {
			require.Equal(t, time.Duration(i)*catchUpInterval, h.after)
		}
	})
	withFilters(t, "an answer of one with which all talk has ended is not handed on", func(t *testing.T, e *engineSide) {
		for replica := uint64(2); replica <= 4; replica++ {
			e.sends(replicates(1, replica, 10, 20, 99))
			require.Empty(t, e.hears(confirms(1, replica, 20)))
		}
		e.Disconnected(3)
		time.Sleep(time.Second)
		synctest.Wait()
		require.Len(t, e.heard, 2)
		require.EqualValues(t, 4, e.heard[1].messages[0].From)
	})
	withFilters(t, "a slow follower is not sent the same again", func(t *testing.T, e *engineSide) {
		m := replicates(1, 2, 10, 20, 99)
		require.Equal(t, 1, e.sends(m))
		require.Equal(t, 0, e.sends(m))
		require.Equal(t, 1, e.sends(replicates(1, 3, 10, 20, 99)), "another's")
		require.Equal(t, 1, e.sends(replicates(2, 2, 10, 20, 99)), "another group's")
		alive := confirms(1, 2, 0)
		require.Equal(t, []raftpb.Message{alive, alive}, e.hears(beats(1, 2, 0), confirms(1, 2, 10)))
		reads := beats(1, 2, 7)
		require.Equal(t, []raftpb.Message{reads}, e.hears(reads), "who reads waits for it")
		time.Sleep(e.cfg.ResendTimeout)
		require.Equal(t, []raftpb.Message{beats(1, 2, 0)}, e.hears(beats(1, 2, 0)), "it may be lost")
		require.Equal(t, 1, e.sends(m))
	})
	withFilters(t, "a follower that has a part of it is sent the rest", func(t *testing.T, e *engineSide) {
		require.Equal(t, 1, e.sends(replicates(1, 2, 10, 20, 99)))
		require.Equal(t, []raftpb.Message{confirms(1, 2, 15)}, e.hears(confirms(1, 2, 15)))
		require.Equal(t, 1, e.sends(replicates(1, 2, 15, 25, 99)))
		e.sends(replicates(1, 3, 10, 20, 99))
		require.Empty(t, e.hears(confirms(1, 3, 20)), "whose turn is now")
		require.Empty(t, e.hears(confirms(1, 2, 25)), "whose turn is later")
		require.Equal(t, []raftpb.Message{confirms(1, 2, 0)}, e.hears(confirms(1, 2, 20)), "late, and less than is confirmed")
		time.Sleep(catchUpInterval)
		synctest.Wait()
		require.Len(t, e.heard, 2)
	})
	withFilters(t, "a refusal of what was sent before does not", func(t *testing.T, e *engineSide) {
		require.Equal(t, 1, e.sends(replicates(1, 2, 10, 20, 99)))
		late := confirms(1, 2, 98)
		late.Reject = true
		require.Equal(t, []raftpb.Message{late}, e.hears(late))
		require.Empty(t, e.hears(confirms(1, 2, 20)), "the portion is still known")
		synctest.Wait()
		require.Len(t, e.heard, 1)
	})
	withFilters(t, "a refusal and another term end it", func(t *testing.T, e *engineSide) {
		for _, end := range []func(m *raftpb.Message){
			func(m *raftpb.Message) { m.Reject, m.LogIndex = true, 10 },
			func(m *raftpb.Message) { m.Term = 6 },
		} {
			m := confirms(1, 2, 20)
			end(&m)
			require.Equal(t, 1, e.sends(replicates(1, 2, 10, 20, 99)))
			require.Equal(t, []raftpb.Message{m}, e.hears(m))
			require.Equal(t, []raftpb.Message{beats(1, 2, 0)}, e.hears(beats(1, 2, 0)))
		}
		require.Empty(t, e.heard)
		require.False(t, e.flow.active.Load())
	})
}
