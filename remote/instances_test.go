package remote

import (
	"context"
	"errors"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestClientOfInstances(t *testing.T) {
	t.Parallel()
	testenv.SkipRealTime(t) // the founding takes a grace period
	beforeFounding := time.Now()
	c := testcluster.NewOn(t, testcluster.Loopback, testcluster.Discover(quorumlock.MaxVoters+1)).Up()
	voters := c.Voters()
	voter, other := voters[0].Node, c.Except(voters...)[0].Node
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	var urls []string
	for _, n := range []*quorumlock.Node{other, other, other, voter} {
		server := httptest.NewServer(NewHandler(n, HandlerOptions{}))
		defer server.Close()
		urls = append(urls, server.URL)
	}
	var refusal error
	var noReplica *link.NoReplicaError
	testenv.Eventually(t, "the instance without a replica names its cluster", func() bool {
		_, refusal = Connect(testenv.Shortly(t, time.Second), Options{Replicas: urls[:1]})
		return errors.As(refusal, &noReplica)
	})
	require.ErrorContains(t, refusal, "this instance hosts no replica")
	require.Equal(t, link.NoReplicaError{Cluster: link.Cluster(voter), ClusterID: voter.Status().ClusterID}, *noReplica)
	client, err := Connect(ctx, Options{Replicas: urls})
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
}
