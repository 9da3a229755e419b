package main

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestOperatorToken(t *testing.T) {
	for _, token := range []bearerToken{"", "secret"} {
		for _, header := range []string{"", "Bearer ", "Bearer other", "secret", "Bearer secret"} {
			r := httptest.NewRequest(http.MethodPost, "/backup", nil)
			r.Header.Set("Authorization", header)
			err := token.authorize(r, dashboard.Action{Kind: dashboard.Backup})
			allowed := token != "" && header == "Bearer secret"
			if allowed != (err == nil) || err != nil && !strings.Contains(err.Error(), "OPERATOR_TOKEN") {
				t.Errorf("token %q, header %q: %v", token, header, err)
			}
		}
	}
}

// newAlone returns a service in development mode that has not started.
func newAlone(t *testing.T) *process {
	addresses := testenv.FreeAddresses(t, 2)
	return &process{T: t, env: map[string]string{
		"QUORUMLOCK_DEV": "1", "HTTP": addresses[0], "CLIENTS": addresses[1], "LEDGER": filepath.Join(t.TempDir(), "ledger.db"),
	}}
}

// statusViaProxy sends a request that counts as coming from another machine.
func statusViaProxy(t *testing.T, method, url, token string) int {
	request := must(http.NewRequestWithContext(t.Context(), method, url, strings.NewReader("{}")))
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
		p := newAlone(t)
		p.env["OPERATOR_TOKEN"] = token
		startAll([]*process{p})
		page, list := p.url("/quorumlock/locks.json"), "http://"+p.env["CLIENTS"]+"/quorumlock.v1.LockService/List"
		ask(t, http.MethodGet, page) // this machine needs no token
		for _, sent := range []string{"", "other", "secret"} {
			want := http.StatusForbidden
			if token != "" && sent == token {
				want = http.StatusOK
			}
			require.Equal(t, want, statusViaProxy(t, http.MethodGet, page, sent), "the dashboard has %q, and gets %q", token, sent)
			require.Equal(t, want, statusViaProxy(t, http.MethodPost, list, sent), "the lock service has %q, and gets %q", token, sent)
		}
	}
}

func TestOpenPortForClientsNeedsTheToken(t *testing.T) {
	p := newAlone(t)
	p.env["CLIENTS"] = ":0"
	require.ErrorContains(t, run(testenv.Shortly(t, time.Second), p.getenv), "OPERATOR_TOKEN")
}
