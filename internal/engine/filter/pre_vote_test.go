package filter

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestTieBreaker(t *testing.T) {
	const self, voter = 3, 5
	request := raftpb.Message{Type: raftpb.RequestPreVote, ShardID: 1, From: self, To: voter, Term: 8, LogTerm: 7, LogIndex: 100}
	grant := raftpb.Message{Type: raftpb.RequestPreVoteResp, ShardID: 1, From: voter, To: self, Term: 8}
	rejection := grant
	rejection.Reject = true

	for name, c := range map[string]struct {
		rival  raftpb.Message
		yields bool
	}{
		"lower id":        {raftpb.Message{ShardID: 1, From: 2, Term: 8, LogTerm: 7, LogIndex: 100}, true},
		"higher id":       {raftpb.Message{ShardID: 1, From: 4, Term: 8, LogTerm: 7, LogIndex: 100}, false},
		"longer log":      {raftpb.Message{ShardID: 1, From: 4, Term: 8, LogTerm: 7, LogIndex: 101}, true},
		"shorter log":     {raftpb.Message{ShardID: 1, From: 2, Term: 8, LogTerm: 7, LogIndex: 99}, false},
		"older last term": {raftpb.Message{ShardID: 1, From: 2, Term: 8, LogTerm: 6, LogIndex: 200}, false},
		"earlier term":    {raftpb.Message{ShardID: 1, From: 2, Term: 7, LogTerm: 7, LogIndex: 100}, false},
		"another group":   {raftpb.Message{ShardID: 2, From: 2, Term: 8, LogTerm: 7, LogIndex: 100}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := newEngineSide()
				late := make(chan []raftpb.Message, 1)
				e.cfg.Deliver = func(m ...raftpb.Message) { late <- m }
				passes := func(m raftpb.Message) bool { return len(e.hears(m)) == 1 }
				c.rival.Type, c.rival.To = raftpb.RequestPreVote, self

				e.sends(request)
				time.Sleep(60 * time.Millisecond)
				assert.True(t, passes(c.rival), "the engine must answer the rival")
				rivalArrived := time.Now()
				time.Sleep(40 * time.Millisecond)
				assert.True(t, passes(rejection), "a rejection may carry a newer term")
				require.Equal(t, c.yields, !passes(grant))
				if c.yields {
					assert.Equal(t, []raftpb.Message{grant}, <-late)
					assert.Equal(t, 125*time.Millisecond, time.Since(rivalArrived))
				}

				e.sends(request)
				assert.True(t, passes(grant), "the next round is not outranked")
			})
		})
	}
}

// Replicas that started together tick together. On a short path, the rival's request may even precede this replica's own.
func TestTieBreakerYieldsToARivalOfTheSameTick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEngineSide()
		late := make(chan []raftpb.Message, 1)
		e.cfg.Deliver = func(m ...raftpb.Message) { late <- m }
		request := raftpb.Message{Type: raftpb.RequestPreVote, ShardID: 1, From: 3, To: 2, Term: 8, LogTerm: 7, LogIndex: 100}
		rival := request
		rival.From, rival.To = 2, 3
		grant := raftpb.Message{Type: raftpb.RequestPreVoteResp, ShardID: 1, From: 2, To: 3, Term: 8}

		start := time.Now()
		require.Len(t, e.hears(rival), 1)
		e.sends(request)
		require.Empty(t, e.hears(grant))
		assert.Equal(t, []raftpb.Message{grant}, <-late)
		assert.Equal(t, e.cfg.ElectionTimeout/50, time.Since(start))

		e.sends(request)
		assert.Len(t, e.hears(grant), 1, "the rival has had its time")
	})
}
