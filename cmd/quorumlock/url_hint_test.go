package main

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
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
