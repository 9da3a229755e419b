package discovery

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestKilledMembers(t *testing.T) {
	newcomer := instanceInfos{{address: addr(4), newcomer: true}}
	count := func(in *testInstance, members ...instanceInfo) int {
		in.mu.Lock()
		defer in.mu.Unlock()
		return in.updateKilledLocked(situation{members: members, candidates: newcomer})
	}
	for name, tt := range map[string]struct {
		leaving, newcomer bool
		want              int
	}{"proven": {want: 1}, "after Shutdown": {leaving: true}, "newcomer": {newcomer: true}} {
		runInBubble(t, name, func(t *testing.T, f *fixture) {
			in, last := f.open(1), leaderReport(clusterOf(1, 1, 1, 2, 3), 2)
			last.Leaving = tt.leaving
			in.follow(last)
			in.ask(2)
			require.Zero(t, count(in, instanceInfo{address: addr(2), silent: true, newcomer: tt.newcomer}), "it may restart")
			in.answer(1, 3, 4)
			require.Equal(t, tt.want, count(in), "after its removal")
			in.hear(voterReport(last.Cluster, 2))
			require.Zero(t, count(in), "it answers again")
		})
	}
	runInBubble(t, "the next leader knows them until no newcomer is left", func(t *testing.T, f *fixture) {
		in, leader := f.open(1), leaderReport(clusterOf(1, 1, 1, 2), 2)
		leader.Replica.Roles = &roles{Killed: addrs(3)}
		in.follow(leader)
		require.Equal(t, 1, count(in))
		in.mu.Lock()
		in.updateKilledLocked(situation{})
		in.mu.Unlock()
		require.Zero(t, count(in))
	})
}
