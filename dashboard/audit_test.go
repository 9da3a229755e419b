package dashboard

import (
	"errors"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// submit sends a form as a browser does, and returns the page that it ends on.
func submit(t *testing.T, h http.Handler, target, reason string) string {
	t.Helper()
	body := url.Values{csrfField: {"x"}, "by": {"ann"}, "reason": {reason}}.Encode()
	w := ask(h, http.MethodPost, target, body, "Content-Type", form, "Cookie", csrfCookie+"=x")
	if w.Code == http.StatusSeeOther {
		w = get(h, "/"+w.Header().Get("Location"))
	}
	return w.Body.String()
}

func TestEveryActionIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log testenv.Lines
		_, nodes := simulate(t, 1, func(o *quorumlock.Options) { o.Logger = log.Logger() })
		h := New(nodes[0], Options{Authorize: allowAll, ChangeMembers: true})
		const body = `{"name":"invoice","token":"7","session":"9.9.9","replica":"9","dead":"8","address":"sim:9","number":"1","by":"ann","reason":"stuck"}`
		for kind := range actionKinds {
			w := ask(h, http.MethodPost, "/"+kind, bodyFor(kind, body), "Content-Type", asJSON)
			synctest.Wait()
			record := []string{"WARN", "dashboard action", "kind=" + kind + " ", "target=", "user=ann", "reason=stuck", "result="}
			require.Equal(t, 1, log.Count(record...), "%s: %s", kind, &log)
			require.Equal(t, w.Code == http.StatusOK, log.Has(append(record, "result=done")...), kind)
		}
		require.True(t, log.Has(`target="invoice with token 7"`, "not held"))
		require.True(t, log.Has(`target="replica 9 at sim:9 in place of replica 8"`))
	})
}

func TestReasonCountsCharacters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log testenv.Lines
		_, nodes := simulate(t, 1, func(o *quorumlock.Options) { o.Logger = log.Logger() })
		h := New(nodes[0], Options{Authorize: allowAll})
		hold := take(t, nodes[1], "invoice")
		target := "/force-release?name=invoice&token=" + hold.Token().String()
		require.Contains(t, submit(t, h, target, strings.Repeat("я", 257)), "at most 256 characters")
		reason := strings.Repeat("я", 200)
		require.Contains(t, submit(t, h, target, reason), "The hold was force-released")
		<-hold.Done()
		revoked, ok := errors.AsType[*quorumlock.RevokedError](hold.Err())
		require.True(t, ok)
		require.Equal(t, strings.Repeat("я", 126)+"…", revoked.Reason)
		synctest.Wait()
		require.True(t, log.Has("dashboard action", reason))
	})
}

func TestRepeatedFormSaysWhatHasHappened(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		h := New(nodes[0], Options{Authorize: allowAll})
		release := "/force-release?name=invoice&token=" + take(t, nodes[0], "invoice").Token().String()
		require.Contains(t, submit(t, h, release, "stuck"), "The hold was force-released")
		page := submit(t, h, release, "stuck")
		require.Contains(t, page, "The hold has already ended")
		require.Contains(t, page, `<h1 class="name"><bdi>invoice`)
		require.Contains(t, submit(t, h, "/request-yield?name=invoice", "stuck"), "already been released")

		s, err := nodes[0].OpenSession(t.Context())
		require.NoError(t, err)
		require.Contains(t, submit(t, h, "/force-close?session="+s.ID().String(), "gone"), "The session was closed")
		require.Contains(t, submit(t, h, "/force-close?session="+s.ID().String(), "gone"), "The session has already ended")
	})
}

func TestRefusalLinksToTheLockAndIsNotRenewed(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		h := New(nodes[0], Options{Authorize: func(*http.Request, Action) error { return errors.New("not on duty") }})
		page := submit(t, h, "/request-yield?name=invoice", "please")
		require.Contains(t, page, "not on duty")
		require.Contains(t, page, `href="lock?name=invoice"`)
		require.NotContains(t, page, "renew.js")
		require.Contains(t, get(h, "/session?id=9.9.9").Body.String(), "renew.js", "the error of a GET may pass")
	})
}

func TestYieldRequestIsInTheHistory(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		h := New(nodes[0], Options{Authorize: allowAll})
		for _, name := range []string{"invoice", "fast/invoice"} {
			take(t, nodes[0], name)
			require.Regexp(t, `(?s)History.*>yield<.*requested by ann: &lt;b&gt;deploy`, submit(t, h, "/request-yield?name="+name, "<b>deploy"))
		}
	})
}

func TestEachButtonReleasesSomethingElse(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		h := New(nodes[0], Options{Authorize: allowAll})
		for range 2 {
			take(t, nodes[0], "counted", quorumlock.Limit(2), quorumlock.Permits(1))
			take(t, nodes[0], "shared", quorumlock.Shared())
		}
		buttons := func(name string) []string {
			return regexp.MustCompile(`<summary>Force-release.*</summary>`).FindAllString(get(h, "/lock?name="+name).Body.String(), -1)
		}
		counted, shared := buttons("counted"), buttons("shared")
		require.Len(t, counted, 2)
		require.NotEqual(t, counted[0], counted[1])
		require.Len(t, shared, 1, "holds with one token end together")
		require.Contains(t, shared[0], "and 1 more")
	})
}

func TestReadOnlyDashboardSaysSo(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		require.Contains(t, textOf(New(nodes[0], Options{}), "/lock?name=a"), "This dashboard is read-only")
		require.NotContains(t, textOf(New(nodes[0], Options{Authorize: allowAll}), "/lock?name=a"), "read-only")
	})
}
