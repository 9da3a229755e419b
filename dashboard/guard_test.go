package dashboard

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

// A page elsewhere whose name resolves to this server's address comes with that name: it
// reads nothing and changes nothing, even where Authorize goes by the client's address.
func TestForeignHostsAreRefused(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		page := New(nodes[0], Options{Authorize: allowAll, AllowedHosts: []string{"locks.example.org"}})
		status := func(h http.Handler, method, path, host string) int {
			r := httptest.NewRequest(method, path, nil)
			r.Host = host
			w := httptest.NewRecorder()
			h.ServeHTTP(w, r)
			return w.Code
		}
		for _, c := range []struct {
			host    string
			allowed bool
		}{
			{"evil.example", false}, {"evil.example:7680", false}, {"127.0.0.1.evil.example", false}, {"", false},
			{"localhost.evil.example", false}, {"notlocalhost", false}, {"locks.example.org.evil.example", false},
			{"127.0.0.1", true}, {"127.0.0.1:7680", true}, {"[::1]:7680", true}, {"[::1]", true}, {"10.0.0.7", true},
			{"localhost", true}, {"LocalHost.:80", true}, {"app.localhost", true},
			{"locks.example.org", true}, {"Locks.Example.org.:443", true},
		} {
			for _, path := range []string{"/", "/locks.json", "/events", "/style.css", "/force-release", "/hold", "/nothing"} {
				method := http.MethodHead
				if path == "/force-release" || path == "/hold" {
					method = http.MethodPost
				}
				got := status(page, method, path, c.host)
				if refused := got == http.StatusMisdirectedRequest; refused == c.allowed {
					t.Errorf("%s %s at %q: status %d", method, path, c.host, got)
				}
			}
		}
		require.Equal(t, http.StatusOK, status(New(nodes[0], Options{Authorize: allowAll, AllowedHosts: []string{"*"}}), http.MethodGet, "/", "anything.example"))
	})
}

// Whoever promises a body and never sends it is not waited for.
func TestBodyThatIsNeverSent(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		for name, opts := range map[string]Options{"enabled": {Authorize: allowAll, MaxHolds: 1}, "not enabled": {}} {
			h := newHandler(nodes[0], opts)
			h.bodyTimeout = 50 * time.Millisecond
			server := serveInMemory(t, h)
			for _, path := range []string{"/force-release", "/hold", "/locks", "/nothing"} {
				conn, err := server.Client().Transport.(*http.Transport).DialContext(t.Context(), "tcp", server.Listener.Addr().String())
				require.NoError(t, err)
				_, err = fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 100\r\n\r\n{", path)
				require.NoError(t, err)
				require.NoError(t, conn.SetReadDeadline(time.Now().Add(patience)))
				answer, err := io.ReadAll(conn) // to the end of the connection
				require.NoError(t, err, "%s, %s: the server still waits", name, path)
				require.Regexp(t, "^HTTP/1.1 4", string(answer))
				require.NoError(t, conn.Close())
			}
			server.Close()
		}
	})
}

// One client cannot take all places for live changes from the others.
func TestLiveStreamLimitOfOneClient(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		h := newHandler(nodes[0], Options{MaxWatchers: 8, User: func(r *http.Request) string { return r.Header.Get("X-User") }})
		server := serveInMemory(t, h)
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		open := func(user string) int {
			r, err := http.NewRequestWithContext(ctx, http.MethodGet, server.URL+"/events?prefix=none/", nil)
			require.NoError(t, err)
			r.Header.Set("X-User", user)
			answer, err := server.Client().Do(r)
			require.NoError(t, err)
			if answer.StatusCode != http.StatusOK {
				_ = answer.Body.Close()
			}
			return answer.StatusCode
		}
		for _, user := range []string{"greedy", ""} { // by name, and by address
			require.Equal(t, http.StatusOK, open(user))
			require.Equal(t, http.StatusOK, open(user))
			for range 20 {
				require.Equal(t, http.StatusTooManyRequests, open(user))
			}
		}
		require.Equal(t, http.StatusOK, open("operator"), "there is room for others")
		for _, user := range []string{"b", "b", "c"} {
			require.Equal(t, http.StatusOK, open(user))
		}
		require.Equal(t, http.StatusServiceUnavailable, open("d"), "and an end to it")
		cancel()
		server.Close()
		require.Empty(t, h.streamLimiter.perClient)
	})
}
