package discovery

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// The instance of a removed replica can take the last vote in a moment. If the leader stopped first, all locks would be lost.
func TestLastVoterWaitsForARemovedReplicaToStop(t *testing.T) {
	runInBubble(t, "never seen running", func(t *testing.T, f *fixture) {
		in, c := f.open(1), clusterOf(1, 5, 1)
		in.settle(1, 2)
		time.Sleep(time.Minute)
		l := &leadership{in: in.Instance, hosted: &hosted{id: 1, cluster: c}, since: in.Uptime()}
		in.following.cluster = c
		waits := func() bool {
			in.hear(voterReport(c, 2))
			s, ok := l.situation([]raft.Membership{{Removed: map[uint64]bool{2: true}}}, nil)
			require.True(t, ok)
			return s.isUnsettled()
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
		l := &leadership{in: in.Instance, hosted: &hosted{id: 1, cluster: c}, since: in.Uptime()}
		in.following.cluster = c
		plan := func(overdue bool) []step {
			s, ok := l.situation([]raft.Membership{{}}, nil)
			require.True(t, ok)
			s.members[0].leaving, s.members[0].overdue = true, overdue
			return s.plan()
		}
		stop := []step{{kind: stepStop, id: 1}}
		require.Empty(t, plan(false), "it has read the list as a follower")
		require.Equal(t, stop, plan(true), "Discover may hang")
		in.answer(1)
		require.Equal(t, stop, plan(false))
		in.hear(&report.Report{Address: addr(2), Groups: 1, Cluster: c, Available: true})
		require.Empty(t, plan(false), "an unlisted instance has reported")
		in.answer(1)
		require.Empty(t, plan(false), "the answer may be from a cache")
		require.Equal(t, stop, plan(true), "the list may never name it")
		in.answer(1, 2)
		require.Equal(t, []step{{kind: stepInvite, address: addr(2)}}, plan(false))
		in.hear(&report.Report{Address: addr(2), Groups: 1, List: "earlier", Available: true})
		require.Empty(t, plan(false), "a new instance has another list")
		require.Equal(t, stop, plan(true), "the lists may never agree")
	})
}
