package main

import (
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestWrongURLGetsASuggestion(t *testing.T) {
	t.Parallel()
	address := func(h http.HandlerFunc, start func(*httptest.Server)) string {
		s := newUnstartedServer(t, h)
		s.Config.ErrorLog = log.New(io.Discard, "", 0)
		start(s)
		return s.Listener.Addr().String()
	}
	answering := func(status int, body string) string {
		return address(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			_, _ = io.WriteString(w, body)
		}, (*httptest.Server).Start)
	}
	notFound := answering(http.StatusNotFound, "404 page not found")
	for url, want := range map[string]string{
		notFound: "-url http://ADDRESS/quorumlock/",
		answering(http.StatusNotFound, `{"error":"no such route"}`):                                                 "-url http://ADDRESS/quorumlock/",
		answering(http.StatusOK, "<html>the application</html>"):                                                    "-url http://ADDRESS/quorumlock/",
		address(http.NotFound, (*httptest.Server).StartTLS):                                                         "-url https://ADDRESS/quorumlock/",
		address(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, (*httptest.Server).Start): "the application's HTTP port",
	} {
		for _, args := range [][]string{{"status"}, {"elections"}, {"yield", "a"}} {
			code, out, errs := tried(t, append(args, "-url", url)...)
			require.Equal(t, exitFailed, code)
			require.Contains(t, out+errs, strings.ReplaceAll(want, "ADDRESS", url), args)
		}
	}
	for _, url := range []string{notFound + usualPath, answering(http.StatusForbidden, "no"), answering(http.StatusServiceUnavailable, `{"error":"No quorum."}`)} {
		_, _, errs := tried(t, "locks", "-url", url)
		require.NotContains(t, errs, "-url", "another path would not help")
	}
	_, _, errs := tried(t, "locks", "-url", "ann:secret@"+notFound)
	require.NotContains(t, errs, "secret")
}

func TestRefusedReaderLearnsHowToSendAToken(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		node := testcluster.Locktest(t, locktest.Config{Replicas: 1}).Node(1)
		closed := newServer(t, dashboard.New(node, dashboard.Options{}))
		guarded := newServer(t, dashboard.New(node, dashboard.Options{Authorize: func(r *http.Request, _ dashboard.Action) error {
			if r.Header.Get("Authorization") != "Bearer right" {
				return errors.New("wrong token")
			}
			return nil
		}}))
		for _, command := range []string{"status", "locks", "watch"} {
			code, out, errs := tried(t, command, "-url", closed.URL, "-header", "Via: 1.1 ingress")
			require.NotZero(t, code, command)
			require.Contains(t, out+errs, "must set Authorize", command)

			code, out, errs = tried(t, command, "-url", guarded.URL)
			require.NotZero(t, code, command)
			require.Contains(t, out+errs, "wrong token. If the dashboard accepts a token, set QUORUMLOCK_HEADER", command)
		}
		code, _, errs := tried(t, "locks", "-url", guarded.URL, "-header", "Authorization: Bearer right")
		require.Zero(t, code, errs)
	})
}
