package dashboard

import (
	"fmt"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/locktest"
)

// A singleton is shown although nothing waits, in either tier, and its leader is never confused with Raft's.
func TestFirstPageShowsSingletons(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, all := simulate(t, 1)
		require.NotContains(t, get(New(all[0], Options{}), "/").Body.String(), `id="singletons"`)
		take(t, all[1], "<b>mailer", quorumlock.Value("<i>10.0.0.2"))
		take(t, all[2], "fast/cache", quorumlock.Value("10.0.0.3"))
		take(t, all[2], "invoice")
		h := New(all[0], Options{})
		require.Equal(t, []string{"<b>mailer", "fast/cache"}, namesOf(decoded[api.Overview](t, well(t, h)).Elections))
		page := get(h, "/").Body.String()
		require.Regexp(t, `(?s)is the Raft leader.*<caption>Singletons.*&lt;b&gt;mailer.*owner-2.*&lt;i&gt;10.0.0.2.*<caption>Members.*>Raft leader<`, page)
		require.NotRegexp(t, `<b>mailer|<i>|>[lL]eader<`, page)
	})
}

// However many elections there are, the page has a few rows, and one without a leader is among them.
func TestLeaderlessSingletonsComeFirst(t *testing.T) {
	s := newSurvey()
	for i := range 1000 {
		s.add(&quorumlock.LockInfo{Name: fmt.Sprintf("shard/%03d", i), Holders: []quorumlock.Holder{{Value: "a"}}})
	}
	s.add(&quorumlock.LockInfo{Name: "vacant", Waiters: []quorumlock.Waiter{{Value: "a"}}})
	v := s.overview()
	require.Equal(t, 1001, v.ElectionCount)
	require.Len(t, v.Elections, electionRows)
	require.Equal(t, []string{"vacant", "shard/000"}, namesOf(v.Elections[:2]))
	require.Empty(t, v.Contended)
}

// The cost of the first page must not grow with the number of locks that are merely held, on a replica or over a link.
func TestSurveyReadsOnlyNotableLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.Locktest(t, locktest.Config{Replicas: 1})
		n := c.Node(1)
		client, err := c.Client(ctxOf(t), quorumlock.Options{SessionTTL: testcluster.SessionTTL})
		require.NoError(t, err)
		take(t, n, "plain")
		take(t, n, "shared", quorumlock.Shared())
		take(t, n, "election", quorumlock.Value("a"))
		take(t, n, "contended")
		queue(t, n, "contended")
		for _, reader := range []*quorumlock.Node{n, client.Node} {
			h := newHandler(reader, Options{})
			var names []string
			visit := func(l *quorumlock.LockInfo) { names = append(names, l.Name) }
			require.NoError(t, h.surveyStrictTier(ctxOf(t), visit))
			require.ElementsMatch(t, []string{"election", "contended"}, names)
			names = nil
			require.NoError(t, h.scanLocks(ctxOf(t), "" /* prefix */, visit))
			require.Len(t, names, 4, "the other pages read all")
		}
	})
}

func TestLargeFastTierIsSkippedWithANote(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		slots := []api.Slot{{Names: maxIdleFastLocks}, {Names: 1}}
		require.True(t, skipsFastTier(countFast(slots)))
		require.False(t, skipsFastTier(countFast(slots[:1])))
		require.False(t, skipsFastTier(countFast(append(slots, api.Slot{Waits: 1}))))
		require.Contains(t, renderOverview(nodes[0], overviewPage{SkipsFastTier: true}), "elections?prefix=fast/")
	})
}

// renderOverview returns the first page for data that a test has made up.
func renderOverview(n *quorumlock.Node, p overviewPage) string {
	p.Groups = []api.Group{{}}
	w := httptest.NewRecorder()
	(&responder{h: newHandler(n, Options{}), w: w, r: httptest.NewRequest("GET", "/cluster", nil), pageName: "cluster"}).
		writePage(200, pages["cluster"], p)
	return w.Body.String()
}

func TestStandbysAreNoContention(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, nodes []*quorumlock.Node) {
		take(t, nodes[0], "early", quorumlock.Value("a"))
		h := newHandler(nodes[0], Options{})
		time.Sleep(time.Second) // simulated; the history has its snapshot
		take(t, nodes[0], "late", quorumlock.Value("a"))
		take(t, nodes[0], "job#singleton")
		take(t, nodes[0], "work")
		for _, name := range []string{"early", "late", "job#singleton", "work"} {
			queue(t, nodes[1], name, quorumlock.Value(map[string]string{"early": "b", "late": "b"}[name]))
			require.Equal(t, name == "work", strings.Contains(get(h, "/lock?name="+url.QueryEscape(name)).Body.String(), "contended"), name)
		}
		require.Equal(t, []string{"work"}, namesOf(decoded[api.Overview](t, get(h, "/cluster.json")).Contended))
		require.Equal(t, "work", decoded[api.Locks](t, get(h, "/locks.json?order=wait")).Locks[0].Name)
		time.Sleep(pollInterval)
		charts, _, _ := h.history.charts(nil /* waiters */)
		require.Equal(t, "Contention 33", charts[2].Title+" "+charts[2].Max, "one request has queued for three grants")

		h.history.recordChange(quorumlock.Event{Kind: quorumlock.EventMissed})
		take(t, nodes[0], "other#singleton")
		queue(t, nodes[1], "other#singleton")
		time.Sleep(pollInterval)
		charts, _, _ = h.history.charts(nil /* waiters */)
		require.Equal(t, "33", charts[2].Max, "nor does a standby count while the watch is out of sync")
	})
}

func TestOnlyCandidatesAreStandbys(t *testing.T) {
	idle := quorumlock.LockInfo{Holders: []quorumlock.Holder{{Value: "request 42"}}}
	election, contended := idle, idle
	election.Waiters = []quorumlock.Waiter{{Value: "web-2"}}
	contended.Waiters = []quorumlock.Waiter{{Value: "web-2", Since: time.Now()}, {Since: time.Now()}}
	require.False(t, isContended(&election))
	require.True(t, isContended(&contended))
	require.IsIncreasing(t, []int64{sortKeys["wait"](&contended), sortKeys["wait"](&election), sortKeys["wait"](&idle)})
}

func TestPlainWaiterIsBlockedWhateverTheHolderPublishes(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, nodes []*quorumlock.Node) {
		take(t, nodes[0], "invoice", quorumlock.Value("request 42"))
		queue(t, nodes[1], "invoice")
		take(t, nodes[0], "mailer", quorumlock.Value("a"))
		queue(t, nodes[1], "mailer", quorumlock.Value("b"))
		queue(t, nodes[2], "mailer")
		h := New(nodes[0], Options{})
		v := overviewOf(t, h)
		require.ElementsMatch(t, []string{"invoice", "mailer"}, namesOf(v.Contended))
		require.Equal(t, []string{"mailer"}, namesOf(v.Elections))
		require.Equal(t, []string{"mailer"}, namesOf(electionsOf(t, h, "")))
	})
}
