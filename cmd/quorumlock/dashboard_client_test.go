package main

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestServerThatIsNoDashboard(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		for status, isAdvised := range map[int]bool{
			http.StatusNotFound: true, http.StatusOK: true, http.StatusForbidden: false, http.StatusServiceUnavailable: false,
		} {
			s := newServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(status)
				_, _ = io.WriteString(w, "<html>the application</html>")
			}))
			for _, args := range [][]string{{"status"}, {"elections"}, {"yield", "a"}} {
				code, out, errs := tried(t, append(args, "-url", "ann:secret@"+s.Listener.Addr().String())...)
				require.Equal(t, exitFailed, code)
				require.Equal(t, isAdvised, strings.Contains(out+errs, "must include the dashboard's path"), out+errs)
				require.NotContains(t, out+errs, "secret")
			}
		}
	})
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
