package dashboard

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

func awaitHealth(t *testing.T, n *quorumlock.Node, level quorumlock.HealthLevel) {
	t.Helper()
	testenv.Eventually(t, "the health is "+string(level), func() bool { return n.Status().Health.Level == level })
}

// bubbleCluster opens three replicas of the real engine in a bubble of testing/synctest.
func bubbleCluster(t *testing.T) *locktest.Cluster {
	return locktest.New(t, locktest.Config{Replicas: 3, Seed: testenv.Seed(t)})
}

// ongoing matches a duration that says for how long something has lasted or will last, as opposed to how long ago it was.
var ongoing = regexp.MustCompile(`<time[^>]*>\d+ (ms|s|min)</time></(td|dd)>`)

// Without a quorum no page may suggest that a hold, a wait, a session or a term goes on.
func TestStalePagesShowNoGrowingAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, all := simulate(t, 1)
		take(t, all[1], "mailer", quorumlock.Value("10.0.0.2"))
		take(t, all[1], "invoice")
		queue(t, all[2], "invoice")
		h := New(all[0], Options{})
		l := decoded[api.Lock](t, get(h, "/lock.json?name=invoice"))
		says := map[string]string{
			"/": "Last known singletons", "/elections": "may have stopped", "/locks": "was held", "/lock?name=invoice": "Last known holders",
			"/sessions": "last known sessions", "/session?id=" + l.Holders[0].Session: "Last known holds", "/session?id=" + l.Waiters[0].Session: "Last known waits",
		}
		well(t, h)
		for target, text := range says {
			page := get(h, target).Body.String()
			require.Regexp(t, ongoing, page, target)
			require.NotContains(t, page, text, target)
		}
		sim.Cut(1)
		awaitHealth(t, all[0], quorumlock.HealthNoMajority)
		for target, text := range says {
			page := get(h, target).Body.String()
			require.NotRegexp(t, ongoing, page, target)
			require.Contains(t, page, text, target)
		}
		require.True(t, decoded[api.Overview](t, get(h, "/cluster.json")).Elections[0].Stale)
	})
}

// A client has no state of its own, so its pages say what to do instead of waiting for a read.
func TestClientPagesDoNotWaitWithoutQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bubbleCluster(t)
		client, err := c.Client(ctxOf(t), quorumlock.Options{})
		require.NoError(t, err)
		require.NoError(t, client.Ready(ctxOf(t)))
		h := New(client.Node, Options{})
		client.Cut()
		awaitHealth(t, client.Node, quorumlock.HealthNoMajority)
		start := time.Now()
		page := get(h, "/").Body.String()
		require.Contains(t, page, "<b>Next step:</b> This process is a client")
		require.NotContains(t, page, "last state known")
		for _, target := range []string{"/elections", "/locks", "/sessions"} {
			require.Equal(t, http.StatusServiceUnavailable, get(h, target).Code, target)
		}
		require.LessOrEqual(t, time.Since(start), overviewQueryTimeout)
		client.Heal()
	})
}

func TestRecoveryIsARecentEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bubbleCluster(t)
		h := newHandler(c.Node(1), Options{})
		awaitEvent := func(level quorumlock.HealthLevel) {
			awaitHealth(t, c.Node(1), level)
			h.history.poll()
			events := slices.DeleteFunc(h.history.recentEvents(maxEvents), func(c api.Change) bool { return c.Kind == "leader" })
			require.True(t, slices.ContainsFunc(events, func(c api.Change) bool { return c.Kind == string(level) }), "%v", events)
		}
		awaitHealth(t, c.Node(1), quorumlock.HealthOK)
		h.history.poll()
		require.Empty(t, h.history.recentEvents(maxEvents), "a start is no event")
		c.Isolate(1)
		awaitEvent(quorumlock.HealthNoMajority)
		c.Heal()
		awaitEvent(quorumlock.HealthOK)
	})
}

func TestOutageThatEndsDuringALoadLeavesNoStaleRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bubbleCluster(t)
		take(t, c.Node(2), "mailer", quorumlock.Value("a"))
		h := newHandler(c.Node(1), Options{})
		c.Isolate(1)
		awaitHealth(t, c.Node(1), quorumlock.HealthNoMajority)
		slow := pages["cluster"]
		slow.load = func(h *handler, ctx context.Context, r *http.Request) (any, error) {
			c.Heal()
			awaitHealth(t, c.Node(1), quorumlock.HealthOK)
			return h.loadOverview(ctx, r)
		}
		w := httptest.NewRecorder()
		require.NoError(t, h.servePage(&responder{h: h, w: w, r: httptest.NewRequest("GET", "/cluster", nil), pageName: "cluster"}, slow))
		require.Contains(t, w.Body.String(), "Healthy")
		require.False(t, strings.Contains(w.Body.String(), "last state known"))
	})
}

type datedError struct {
	error
	at time.Time
}

func (e datedError) FailedAt() time.Time { return e.at }

func TestFailedConnectionsAreDated(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		failure := datedError{errors.New("refused"), time.Now().Add(-time.Hour / 2)}
		s := quorumlock.Status{Unreachable: map[uint64]error{2: fmt.Errorf("peer: %w", failure)}}
		var p overviewPage
		p.Members = []api.Member{toAPIMember(s, quorumlock.Member{ID: 2})}
		require.Equal(t, failure.at, p.Members[0].TroubleAt)
		_, text, _ := strings.Cut(renderOverview(nodes[0], p), "connection failed ")
		require.Regexp(t, `^<time[^>]*>3\d min</time> ago: <bdi>peer: refused`, text)
	})
}
