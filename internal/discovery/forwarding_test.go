package discovery

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/forward"
)

func TestForwardingSeesTheFollowedCluster(t *testing.T) {
	runInBubble(t, "until the instance gives it up", func(t *testing.T, f *fixture) {
		in := f.open(3)
		e := Forwarding(in.Instance)
		require.False(t, e.Router.Voters().HasRun)
		require.NotEmpty(t, e.Router.Leader().WaitReason)

		leader := leaderReport(clusterOf(1, 1, 1, 2, 3), 1)
		in.follow(leader)
		require.Equal(t, forward.Leader{Address: addr(1)}, e.Router.Leader())
		require.Equal(t, addrs(1, 2), e.Router.Voters().Addresses)
		require.Nil(t, e.Host.Replica())

		in.invite(3, leader)
		voters := e.Router.Voters()
		hosted := e.Host.Replica()
		require.Equal(t, addrs(1, 2, 3), voters.Addresses)
		require.Equal(t, leader.Cluster.ID, voters.ClusterID)
		require.Equal(t, leader.Cluster.ID, hosted.ClusterID)
		require.False(t, voters.IsSilent)
		require.NoError(t, voters.Lifetime.Err())

		time.Sleep(time.Minute)
		synctest.Wait()
		require.True(t, e.Router.Voters().IsSilent)
		require.Empty(t, e.Router.Leader().Address)

		in.settle(3, 4)
		in.ask(1, 2)
		require.NoError(t, in.offer(proposedBy(2, 4), in.report()))
		require.Error(t, voters.Lifetime.Err())
		require.Error(t, hosted.Lifetime.Err())
		require.Error(t, hosted.Serving.Err())
		require.False(t, e.Router.Voters().HasRun, "the new cluster is only proposed")
	})
	runInBubble(t, "and can redial after that", func(t *testing.T, f *fixture) {
		router := Forwarding(f.open(3).Instance).Router // follows no cluster, unlike its caller's snapshot
		require.NotEqual(t, router.NextToDial(addrs(1, 2)), router.NextToDial(addrs(1, 2)))
	})
}
