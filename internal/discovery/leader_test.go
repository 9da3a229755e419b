package discovery

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/plan"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// The instance of a removed replica can take the last vote in a moment. If the leader stopped first, all locks would be lost.
func TestLastVoterWaitsForARemovedReplicaToStop(t *testing.T) {
	runInBubble(t, "never seen running", func(t *testing.T, f *fixture) {
		in, c := f.open(1), clusterOf(1, 5, 1)
		in.settle(1, 2)
		time.Sleep(time.Minute)
		l := &leadership{in: in.Instance, hosted: &hosted{Replica: &state.Replica{ID: 1, Cluster: c}}, since: in.Uptime()}
		in.state.Adopt(in.now(), c)
		waits := func() bool {
			in.hear(voterReport(c, 2))
			s, ok := l.situation([]raft.Membership{{Removed: map[uint64]bool{2: true}}}, nil)
			require.True(t, ok)
			return s.IsUnsettled()
		}
		require.True(t, waits())
		time.Sleep(2 * in.silenceLimit())
		require.False(t, waits(), "its disk may be stalled")
	})
}

func TestLastVoterStopsOnlyByACurrentList(t *testing.T) {
	runInBubble(t, "new leader", func(t *testing.T, f *fixture) {
		in, c := f.open(1), clusterOf(1, 5, 1)
		in.settle(1)
		time.Sleep(time.Second)
		l := &leadership{in: in.Instance, hosted: &hosted{Replica: &state.Replica{ID: 1, Cluster: c}}, since: in.Uptime()}
		in.state.Adopt(in.now(), c)
		steps := func(overdue bool) []plan.Step {
			s, ok := l.situation([]raft.Membership{{}}, nil)
			require.True(t, ok)
			s.Members[0].Leaving, s.Members[0].Overdue = true, overdue
			return s.Steps()
		}
		stop := []plan.Step{{Kind: plan.StepStop, ID: 1}}
		require.Empty(t, steps(false), "it has read the list as a follower")
		require.Equal(t, stop, steps(true), "Discover may hang")
		in.answer(1)
		require.Equal(t, stop, steps(false))
		in.hear(&report.Report{Address: addr(2), Groups: 1, Cluster: c, Available: true})
		require.Empty(t, steps(false), "an unlisted instance has reported")
		in.answer(1)
		require.Empty(t, steps(false), "the answer may be from a cache")
		require.Equal(t, stop, steps(true), "the list may never name it")
		in.answer(1, 2)
		require.Equal(t, []plan.Step{{Kind: plan.StepInvite, Address: addr(2)}}, steps(false))
		in.answer(1)
		require.Empty(t, steps(false), "the answer may be an older answer from another cache")
		require.Equal(t, stop, steps(true), "an unlisted instance must not get the only vote")
		in.answer(1, 2)
		in.hear(&report.Report{Address: addr(2), Groups: 1, List: "earlier", Available: true})
		require.Empty(t, steps(false), "a new instance has another list")
		require.Equal(t, stop, steps(true), "the lists may never agree")
	})
}

func TestNewLeaderReliesOnTheFormerLeaderOnlyForAWhile(t *testing.T) {
	runInBubble(t, "unlisted instance", func(t *testing.T, f *fixture) {
		in, c := f.open(1), clusterOf(1, 5, 1)
		h := &hosted{Replica: &state.Replica{ID: 1, Cluster: c}, toldOfUnlisted: true}
		l := &leadership{in: in.Instance, hosted: h, since: in.Uptime()}
		in.answer(1)
		in.state.Adopt(in.now(), c)
		leaving := func() plan.Situation {
			s, ok := l.situation([]raft.Membership{{}}, nil)
			require.True(t, ok)
			s.Members[0].Leaving = true
			return s
		}
		require.Empty(t, leaving().Steps())
		require.True(t, leaving().Roles().HasUnlisted, "the leadership may move again")

		time.Sleep(in.times.Notice)
		require.Equal(t, []plan.Step{{Kind: plan.StepStop, ID: 1}}, leaving().Steps(), "the instance has not reported")
		require.False(t, leaving().Roles().HasUnlisted)
	})
}

// The next leader may already have retired another voter, whose slots this one must take.
func TestFormerLeaderRetiresNobody(t *testing.T) {
	runInBubble(t, "late request", func(t *testing.T, f *fixture) {
		in, c := f.open(3), clusterOf(1, 1, 1, 2, 3)
		former := leaderReport(c, 1)
		in.follow(former)
		in.invite(3, former)
		in.updateState(in.hosted, report.RaftState{Ready: true, Quorum: true, Leader: 2}, nil)

		require.ErrorContains(t, in.retire(c, 3, 1), "does not follow this leader")
		require.False(t, in.report().Replica.Retiring)
	})
}
