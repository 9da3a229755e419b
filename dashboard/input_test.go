package dashboard

import (
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
)

func TestActionAsWindowsSavesIt(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		const body = `{"by":"anna","reason":"r","replica":"6","address":" 'App-6:7000',\r"}` + "\r\n"
		utf16 := "\xFF\xFE" + strings.Join(strings.Split(body, ""), "\x00") + "\x00"
		for _, saved := range []string{"\uFEFF" + body, utf16} {
			var got Action
			h := New(nodes[0], Options{ChangeMembers: true, Authorize: func(_ *http.Request, a Action) error {
				got = a
				return errors.New("only read")
			}})
			w := ask(h, http.MethodPost, "/add-replica", saved, "Content-Type", "application/json")
			require.Equal(t, http.StatusForbidden, w.Code, w.Body.String())
			require.Equal(t, uint64(6), got.Replica)
			require.Equal(t, "App-6:7000", got.Address)
		}
	})
}

func TestLongestWaitIsGranted(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		w := begin(t, holding(t, nodes[0]), api.HoldRequest{Name: "longest wait", By: "anna", Lease: lasting, Wait: maxWait.Milliseconds()})
		w.tell(api.HoldMessage{Ping: 1})
		w.until(api.HoldHeld)
		w.tell(api.HoldMessage{Release: true})
		w.until(api.HoldReleased)
	})
}

// No route reads more than maxBody. TestHoldNeedsLeave has that of holds, which needs a connection.
func TestEveryRouteBoundsTheBody(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		h := New(nodes[0], Options{ChangeMembers: true, Authorize: allowAll})
		large := `{"by":"` + strings.Repeat("x", 4*maxBody) + `"}`
		routes := slices.Concat(slices.Collect(maps.Keys(actionKinds)), slices.Collect(maps.Keys(pages)), []string{"events", "style.css", "nothing"})
		for _, route := range routes {
			for _, contentType := range []string{"application/json", form, "multipart/form-data; boundary=x"} {
				for _, method := range []string{http.MethodPost, http.MethodHead} {
					body := strings.NewReader(large)
					r := httptest.NewRequest(method, "http://localhost/"+route+"?prefix=none/", io.NopCloser(body))
					r.Header.Set("Content-Type", contentType)
					h.ServeHTTP(httptest.NewRecorder(), r)
					require.LessOrEqual(t, len(large)-body.Len(), maxBody+1, "%s %s as %s", method, route, contentType)
				}
			}
		}
	})
}

func TestErrorsDoNotEchoLongInput(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		h := New(nodes[0], Options{Authorize: allowAll})
		long := strings.Repeat("7", maxBody/2)
		short := func(what string, w *httptest.ResponseRecorder) {
			assert.GreaterOrEqual(t, w.Code, http.StatusBadRequest, what)
			assert.Less(t, w.Body.Len(), 1<<10, what)
		}
		for _, page := range []string{"locks.json?limit=", "locks.json?order=", "locks.json?prefix=", "lock.json?name=", "session.json?id=", "clients.json?after=", "locks.json?" + long + "&"} {
			short(page[:min(len(page), 32)], ask(h, http.MethodGet, "/"+page+long, ""))
		}
		for route, kind := range actionKinds {
			for _, field := range map[Kind][]string{ForceRelease: {"name", "token", "reason"}, ForceClose: {"session"}, Transfer: {"replica", "group"}, ForgetJob: {"name"}}[kind] {
				fields := map[string]string{"by": "anna", "reason": "r", "name": "a", "token": "1", "replica": "1"}
				fields[field] = long
				body, err := json.Marshal(fields)
				require.NoError(t, err)
				short(route+" "+field, ask(h, http.MethodPost, "/"+route, string(body), "Content-Type", "application/json"))
			}
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://x"+long+"/cluster.json", nil))
		short("host", w)
	})
}
