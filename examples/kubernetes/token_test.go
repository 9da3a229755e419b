package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestOnlyTheTokenIsAuthorized(t *testing.T) {
	for _, token := range []bearerToken{"", "secret"} {
		for _, header := range []string{"", "Bearer ", "Bearer other", "secret", "Bearer secret"} {
			for _, kind := range []dashboard.Kind{dashboard.Read, dashboard.ReplaceReplica} {
				r := httptest.NewRequest(http.MethodPost, "/", nil)
				r.Header.Set("Authorization", header)
				err := token.authorize(r, dashboard.Action{Kind: kind})
				require.Equal(t, token != "" && header == "Bearer secret", err == nil, "token %q, header %q, %s: %v", token, header, kind, err)
			}
		}
	}
}

// statusViaProxy sends a request that counts as coming from another machine.
func statusViaProxy(t *testing.T, method, url, token string, body io.Reader) int {
	request, err := http.NewRequestWithContext(t.Context(), method, url, body)
	require.NoError(t, err)
	request.Header.Set("X-Forwarded-For", "192.0.2.7")
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Authorization", "Bearer "+token)
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	return response.StatusCode
}

func TestOtherMachinesNeedTheToken(t *testing.T) {
	for _, token := range []string{"", "secret"} {
		clients := free(t, "127.0.0.1")
		p := startPod(map[string]string{"QUORUMLOCK_DEV": "1", "HTTP": free(t, "127.0.0.1"), "CLIENTS": clients, "OPERATOR_TOKEN": token})
		p.answers(t, "/ready", http.StatusOK)
		p.answers(t, "/quorumlock/locks.json", http.StatusOK) // as by kubectl port-forward
		for _, sent := range []string{"", "other", "secret"} {
			want := http.StatusForbidden
			if token != "" && sent == token {
				want = http.StatusOK
			}
			read := statusViaProxy(t, http.MethodGet, "http://"+p.web+"/quorumlock/locks.json", sent, nil)
			require.Equal(t, want, read, "the dashboard has %q, and gets %q", token, sent)
			list := statusViaProxy(t, http.MethodPost, "http://"+clients+"/quorumlock.v1.LockService/List", sent, strings.NewReader("{}"))
			require.Equal(t, want, list, "the lock service has %q, and gets %q", token, sent)
		}
		p.end(t)
	}
}

func TestWorkerWithAWrongTokenEnds(t *testing.T) {
	clients := free(t, "127.0.0.1")
	replica := startPod(map[string]string{"QUORUMLOCK_DEV": "1", "HTTP": free(t, "127.0.0.1"), "CLIENTS": clients, "OPERATOR_TOKEN": "secret"})
	defer replica.end(t)
	replica.answers(t, "/ready", http.StatusOK)
	env := map[string]string{"HTTP": free(t, "127.0.0.1"), "REPLICAS": "http://" + clients, "OPERATOR_TOKEN": "other"}
	require.ErrorIs(t, run(testenv.Shortly(t, patience), func(name string) string { return env[name] }), quorumlock.ErrDenied)
}

func TestOpenPortForClientsNeedsTheToken(t *testing.T) {
	env := map[string]string{"QUORUMLOCK_DEV": "1", "HTTP": "127.0.0.1:0", "CLIENTS": ":0"}
	require.ErrorContains(t, run(testenv.Shortly(t, time.Second), func(name string) string { return env[name] }), "OPERATOR_TOKEN")
}
