package dashboard

import (
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

const privateName = "customer/ada@example.com"

// askFromAfar is ask for a caller on another machine.
func askFromAfar(h http.Handler, method, target, body string, header ...string) *httptest.ResponseRecorder {
	return ask(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.RemoteAddr = "192.0.2.7:40000"
		h.ServeHTTP(w, r)
	}), method, target, body, header...)
}

func requireToken(r *http.Request, _ Action) error {
	if r.Header.Get("Authorization") != "Bearer right" {
		return errors.New("wrong token")
	}
	return nil
}

// Even an error page would name the process and show its health.
func TestUnknownCallerGetsOnlyTheRefusal(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		_, err := nodes[0].Acquire(t.Context(), privateName)
		require.NoError(t, err)
		paths := slices.Concat(slices.Collect(maps.Keys(pages)), slices.Collect(maps.Keys(actionKinds)), []string{"", "events", "nothing"})
		for want, opts := range map[string]Options{"must set Authorize": {}, "wrong token": {Authorize: requireToken}} {
			h := New(nodes[0], opts)
			for _, path := range paths {
				for _, method := range []string{http.MethodGet, http.MethodPost} {
					for _, target := range []string{"/" + path, "/" + path + ".json"} {
						for _, w := range []*httptest.ResponseRecorder{
							askFromAfar(h, method, target, ""),
							ask(h, method, target, "", "X-Forwarded-For", "127.0.0.1"),
						} {
							require.Equal(t, http.StatusForbidden, w.Code, "%s %s", method, target)
							require.Contains(t, w.Body.String(), want)
							require.NotContains(t, w.Header().Get("Content-Type"), "html")
						}
					}
				}
			}

			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://unknown.example/", nil))
			require.Contains(t, []int{http.StatusForbidden, http.StatusMisdirectedRequest}, w.Code)
			require.NotContains(t, w.Header().Get("Content-Type"), "html")

			require.Contains(t, get(h, "/locks.json").Body.String(), privateName, "a reader on this machine needs no token")
		}
	})
}

func TestAuthorizeDecidesOnReadersAndActionsSeparately(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		_, err := nodes[0].Acquire(t.Context(), privateName)
		require.NoError(t, err)
		var asked []Action
		h := New(nodes[0], Options{
			User: func(r *http.Request) string { return r.Header.Get("X-User") },
			Authorize: func(_ *http.Request, a Action) error {
				asked = append(asked, a)
				if !strings.Contains(a.By, string(a.Kind)) {
					return errors.New("not in this role")
				}
				return nil
			},
		})
		read := func(user string) *httptest.ResponseRecorder {
			return askFromAfar(h, http.MethodGet, "/locks", "", "X-User", user)
		}
		yield := func(user string) *httptest.ResponseRecorder {
			body := `{"name": "` + privateName + `", "reason": "maintenance"}`
			return askFromAfar(h, http.MethodPost, "/request-yield", body, "X-User", user, "Content-Type", "application/json")
		}

		require.Contains(t, read("may read").Body.String(), privateName)
		require.Equal(t, []Action{{Kind: Read, Audit: quorumlock.Audit{By: "may read"}}}, asked)
		require.Equal(t, http.StatusForbidden, yield("may read").Code)
		require.Equal(t, http.StatusForbidden, read("may request-yield").Code)
		require.Equal(t, http.StatusOK, yield("may request-yield").Code)
		require.Len(t, asked, 4)
	})
}
