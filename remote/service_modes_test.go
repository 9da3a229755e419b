package remote

import (
	"net/http/httptest"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

// numberedSession serves one replica, and opens a numbered session there.
func numberedSession(t *testing.T) (*quorumlock.Node, quorumlockv1connect.LockServiceClient, string) {
	node := testcluster.Single(t, quorumlock.Options{})
	server := httptest.NewServer(NewHandler(node, HandlerOptions{}))
	t.Cleanup(server.Close)
	client := quorumlockv1connect.NewLockServiceClient(server.Client(), server.URL)
	s, err := client.OpenSession(t.Context(), &quorumlockv1.OpenSessionRequest{Numbered: true, TtlMs: 300_000})
	require.NoError(t, err)
	require.True(t, s.Numbered)
	return node, client, s.SessionId
}

func TestOnlyCountedLocksHavePermits(t *testing.T) {
	t.Parallel()
	_, client, session := numberedSession(t)
	for _, mode := range []quorumlockv1.Mode{quorumlockv1.Mode_MODE_UNSPECIFIED, quorumlockv1.Mode_MODE_EXCLUSIVE, quorumlockv1.Mode_MODE_SHARED} {
		for field, r := range map[string]*quorumlockv1.AcquireRequest{"limit": {Limit: 3}, "permits": {Permits: 3}} {
			r.SessionId, r.Name, r.Number, r.Mode = session, "job", 1, mode
			_, err := client.Acquire(t.Context(), r)
			require.Equal(t, connect.CodeInvalidArgument, connect.CodeOf(err))
			require.ErrorContains(t, err, field)
			require.ErrorContains(t, err, mode.String())
		}
	}
	counted := &quorumlockv1.AcquireRequest{SessionId: session, Name: "job", Number: 1, Mode: quorumlockv1.Mode_MODE_COUNTED}
	_, err := client.Acquire(t.Context(), counted)
	require.ErrorContains(t, err, "limit")
	counted.Limit = 3
	unnumbered, err := client.OpenSession(t.Context(), &quorumlockv1.OpenSessionRequest{TtlMs: 300_000})
	require.NoError(t, err)
	for slot, r := range []*quorumlockv1.AcquireRequest{counted, {SessionId: unnumbered.SessionId, Name: "job", Limit: 3}} {
		g, err := client.Acquire(t.Context(), r)
		require.NoError(t, err)
		require.Equal(t, []uint32{uint32(slot)}, g.Slots)
	}
}

func TestServiceNamesLostHolds(t *testing.T) {
	t.Parallel()
	node, client, session := numberedSession(t)
	acquire := &quorumlockv1.AcquireRequest{SessionId: session, Name: "leader", Number: 7}
	g, err := client.Acquire(t.Context(), acquire)
	require.NoError(t, err)
	require.NoError(t, node.Admin().ForceRelease(t.Context(), "leader", fencing.Token(g.Token), quorumlock.Audit{By: "operator", Reason: "stuck"}))
	a, err := client.KeepAlive(t.Context(), &quorumlockv1.KeepAliveRequest{SessionId: session})
	require.NoError(t, err)
	require.Len(t, a.Lost, 1)
	require.Equal(t, "leader", a.Lost[0].Name)
	require.EqualValues(t, 7, a.Lost[0].Number)

	_, err = client.Acquire(t.Context(), acquire)
	var refusal *connect.Error
	require.ErrorAs(t, err, &refusal)
	require.Equal(t, connect.CodeFailedPrecondition, refusal.Code())
	failure, err := refusal.Details()[0].Value()
	require.NoError(t, err)
	require.Equal(t, quorumlockv1.Failure_REASON_CLAIM_ENDED, failure.(*quorumlockv1.Failure).Reason)
}
