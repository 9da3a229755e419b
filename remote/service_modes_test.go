package remote

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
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
	g, err := client.Acquire(t.Context(), counted)
	require.NoError(t, err)
	require.Equal(t, []uint32{0}, g.Slots)
}

// A request that lacks numbers is refused with one that works as printed.
func TestRefusalShowsTheRequestToSend(t *testing.T) {
	t.Parallel()
	handler := NewHandler(testcluster.Single(t, quorumlock.Options{}), HandlerOptions{})
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	post := func(status int, method, body string) (answer map[string]any) {
		response, err := server.Client().Post(server.URL+"/quorumlock.v1.LockService/"+method, "application/json", strings.NewReader(body))
		require.NoError(t, err)
		defer response.Body.Close()
		require.NoError(t, json.NewDecoder(response.Body).Decode(&answer))
		require.Equal(t, status, response.StatusCode, answer)
		return answer
	}
	shown := func(method, body string) string {
		refusal := post(http.StatusBadRequest, method, body)
		require.Equal(t, "invalid_argument", refusal["code"])
		return regexp.MustCompile(`\{.*\}`).FindString(refusal["message"].(string))
	}
	require.JSONEq(t, `{"numbered":true}`, shown("OpenSession", `{}`))
	open := shown("OpenSession", `{"client":"a \"b\"\u0007","ttl_ms":300000,"numbered":false}`)
	require.JSONEq(t, `{"client":"a \"b\"\u0007","ttl_ms":300000,"numbered":true}`, open)
	session := post(http.StatusOK, "OpenSession", open)["session_id"].(string)
	for _, method := range []string{"Acquire", "Release"} {
		request := shown(method, `{"session_id":"`+session+`","name":"invoice/4711"}`)
		require.JSONEq(t, `{"session_id":"...","name":"invoice/4711","number":1}`, request, "it must not show the secret")
		post(http.StatusOK, method, strings.Replace(request, "...", session, 1))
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
