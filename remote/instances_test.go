package remote

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestClientOfInstances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		beforeFounding := time.Now()
		c := testcluster.New(t, testcluster.Discover(quorumlock.MaxVoters+1)).Up()
		m := simulatedMachine(c)
		voters := c.Voters()
		voter, other := voters[0].Node, c.Except(voters...)[0].Node
		ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
		defer cancel()
		var urls []string
		for _, n := range []*quorumlock.Node{other, other, other, voter} {
			address := m.newAddress()
			server := m.serve(t, address, NewHandler(n, HandlerOptions{Authorize: allowAll}))
			defer server.Close()
			urls = append(urls, "http://"+address)
		}
		var refusal error
		var noReplica *link.NoReplicaError
		testenv.Eventually(t, "the instance without a replica names its cluster", func() bool {
			_, refusal = connectOver(testenv.Shortly(t, time.Second), Options{Replicas: urls[:1]}, m.dial, m.base)
			return errors.As(refusal, &noReplica)
		})
		require.ErrorContains(t, refusal, "this instance hosts no replica")
		require.Equal(t, link.NoReplicaError{Cluster: door.Core(voter).ClusterName(), ClusterID: voter.Status().ClusterID}, *noReplica)
		client, err := connectOver(ctx, Options{Replicas: urls}, m.dial, m.base)
		require.NoError(t, err)
		defer func() { require.NoError(t, client.Close()) }()

		session, err := other.OpenSession(ctx, quorumlock.TTL(time.Hour))
		require.NoError(t, err)
		_, err = session.Acquire(ctx, "name")
		require.NoError(t, err)
		_, err = client.TryAcquire(ctx, "name")
		require.ErrorIs(t, err, quorumlock.ErrHeld)

		won, err := client.ClaimTime(ctx, "job", beforeFounding)
		require.NoError(t, err)
		require.False(t, won, "an earlier cluster may have given that run away")
		won, err = client.ClaimTime(ctx, "job", time.Now())
		require.NoError(t, err)
		require.True(t, won)
	})
}
