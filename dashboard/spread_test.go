package dashboard

import (
	"fmt"
	"net/http"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/spread"
	"github.com/quorumlock/quorumlock/internal/work"
	lockqueue "github.com/quorumlock/quorumlock/queue"
)

// join takes the locks that a member of a spread would, and returns its session.
func join(t *testing.T, n *quorumlock.Node, prefix string, report spread.Report, keys ...string) *quorumlock.Session {
	t.Helper()
	s, err := n.OpenSession(ctxOf(t))
	require.NoError(t, err)
	_, err = s.Acquire(ctxOf(t), prefix+spread.LockSuffix, quorumlock.Shared(), quorumlock.Value(report.Encode()))
	require.NoError(t, err)
	for _, key := range keys {
		_, err = s.Acquire(ctxOf(t), prefix+key, quorumlock.Value("10.0.0.1"))
		require.NoError(t, err)
	}
	return s
}

func established(keys int) spread.Report { return spread.Report{State: spread.Established, Keys: keys} }

func electionsOf(t *testing.T, h http.Handler, query string) []api.Lock {
	t.Helper()
	return decoded[api.Elections](t, get(h, "/elections.json?"+query)).Elections
}

func overviewOf(t *testing.T, h http.Handler) api.Overview {
	t.Helper()
	time.Sleep(time.Second) // simulated; the last survey expires
	return decoded[api.Overview](t, well(t, h))
}

func TestSpreadHasOneRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := simulate(t, 3 /* groups */)
		second := join(t, nodes[2], "t/", spread.Report{
			State: spread.New, Keys: 6, Failing: 1, FailingKeys: []string{"d"}, Leaderless: 1, LeaderlessKeys: []string{"e"},
		}, "d")
		first := join(t, nodes[1], "t/", spread.Report{
			State: spread.Established, Keys: 5, Failing: 1, FailingKeys: []string{"a"}, Leaderless: 1, LeaderlessKeys: []string{"e"},
		}, "a", "b", "c")
		take(t, nodes[1], "mailer", quorumlock.Value("a"))
		want := &api.Spread{
			Prefix: "t/", Keys: 6, Held: 4, Failing: 2, FailingKeys: []string{"a", "d"}, Leaderless: 1, LeaderlessKeys: []string{"e"},
			Processes: []api.SpreadProcess{
				{Session: first.ID().String(), Owner: "owner-2", State: "established", Held: 3, Failing: 1},
				{Session: second.ID().String(), Owner: "owner-3", State: "new", Held: 1, Failing: 1},
			},
		}
		h := New(nodes[0], Options{}) // of a process that is no member

		rows := electionsOf(t, h, "")
		require.Equal(t, []string{"mailer", "t/#spread"}, namesOf(rows))
		require.Nil(t, rows[0].Spread)
		require.Equal(t, want, rows[1].Spread)

		overview := overviewOf(t, h)
		require.Equal(t, []string{"mailer"}, namesOf(overview.Elections))
		require.Equal(t, []int{1, 1}, []int{overview.ElectionCount, overview.SpreadCount})
		require.Equal(t, want, overview.Spreads[0].Spread)

		for _, path := range []string{"/", "/elections"} {
			require.Regexp(t, `(?s)id="spreads".*>t/<.*4 <span class="quiet">of 6<.*owner-2.*<b>3</b>.*owner-3.*<b>1</b>.*new.*`+
				`"failing".*election\?name=t%2fa.*election\?name=t%2fd.*"no leader".*election\?name=t%2fe`, get(h, path).Body.String(), path)
		}
	})
}

func TestKeyOfASpreadCanBeFound(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		join(t, nodes[0], "t/", established(3), "#a", "acme", "b")
		h := New(nodes[0], Options{})
		for query, want := range map[string][]string{
			"prefix=t":        {"t/#spread"},
			"prefix=t/":       {"t/#spread"},
			"prefix=t/ac":     {"t/acme"},
			"prefix=t/%23":    {"t/#a", "t/#spread"},
			"prefix=t/&all=1": {"t/#a", "t/#spread", "t/acme", "t/b"},
		} {
			require.Equal(t, want, namesOf(electionsOf(t, h, query)), query)
		}
		require.Equal(t, "owner-1", decoded[api.Lock](t, get(h, "/lock.json?name=t/acme")).Holders[0].Owner)
	})
}

// Whatever page a reader starts on, only a member's session makes a lock a key.
func TestOnlyKeysOfMembersAreHidden(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		n := nodes[0]
		join(t, n, "t/", established(7), " a", "#general", "eu/outer", "x#spread", "z")
		join(t, n, "t/eu/", established(2), "!", "inner")
		take(t, n, "t/migrating", quorumlock.Value("a pod that calls Run"))
		take(t, n, "t/#spread", quorumlock.Shared(), quorumlock.Value("no report"))
		take(t, n, "u#spread", quorumlock.Shared(), quorumlock.Value(`{"keys":1}`))
		take(t, n, "v#spread", quorumlock.Value(established(1).Encode()))
		want := []string{"t/#spread", "t/eu/#spread", "t/migrating", "u#spread", "v#spread"}

		rows := electionsOf(t, New(n, Options{}), "")
		require.Equal(t, want, namesOf(rows))
		require.Equal(t, want[:2], namesOf(spreadRows(rows)))
		require.Len(t, rows[0].Spread.Processes, 1)
		require.Equal(t, []int{5, 2}, []int{rows[0].Spread.Held, rows[1].Spread.Held})

		overview := overviewOf(t, New(n, Options{}))
		require.Equal(t, want[:2], namesOf(overview.Spreads))
		require.Equal(t, want[2:], namesOf(overview.Elections))

		same := New(n, Options{})
		for name, handler := range map[string]func() http.Handler{
			"one process":     func() http.Handler { return same },
			"a load balancer": func() http.Handler { return New(n, Options{}) },
		} {
			var paged []string
			for after, more := "", true; more; {
				page := decoded[api.Elections](t, get(handler(), "/elections.json?limit=1&after="+url.QueryEscape(after)))
				paged = append(paged, namesOf(page.Elections)...)
				after, more = page.Next, page.Next != ""
			}
			require.Equal(t, want, paged, name)
		}
	})
}

func TestOverviewFollowsNewMembers(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		h := newHandler(nodes[0], Options{})
		for i, key := range []string{"a", "b"} {
			join(t, nodes[0], "t/", established(2), key)
			require.Len(t, h.describeKnownSpreads(ctxOf(t)), 2*i, "only the first survey must scan twice")
			overview := overviewOf(t, h)
			require.Empty(t, overview.Elections)
			require.Equal(t, i+1, overview.Spreads[0].Spread.Held)
		}
	})
}

// The first survey would otherwise take the keys for singletons, and have to read them all again.
func TestFirstSurveyKnowsTheSpreadsThatPublishStates(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		member := join(t, nodes[0], "t/", established(1), "a")
		take(t, nodes[0], work.OfSpread.Lock("t/"), quorumlock.Shared())
		take(t, nodes[0], work.OfSpread.Lock("ended/"), quorumlock.Shared())
		require.Equal(t, spreadIndex{member.ID(): "t/"}, newHandler(nodes[0], Options{}).describeKnownSpreads(ctxOf(t)))
	})
}

func TestHandOffOfAKeyIsNoContention(t *testing.T) {
	member, outsider := quorumlock.Waiter{}, quorumlock.Waiter{}
	member.Session.Seq, outsider.Session.Seq = 1, 2
	candidate := outsider
	candidate.Value = "a pod that calls Run"
	held := []quorumlock.Holder{{Session: member.Session}}

	s := newSurvey()
	s.knownSpreads = spreadIndex{member.Session: "t/"}
	for _, info := range []quorumlock.LockInfo{
		{Name: "t/moving", Holders: held, Waiters: []quorumlock.Waiter{member}},
		{Name: "t/delayed", Waiters: []quorumlock.Waiter{member}},
		{Name: "t/migrating", Holders: held, Waiters: []quorumlock.Waiter{candidate}},
		{Name: "t/wanted", Holders: held, Waiters: []quorumlock.Waiter{outsider}},
	} {
		info.Mode = lockqueue.Exclusive
		s.add(&info)
	}
	require.Empty(t, s.overview().Elections)
	require.Equal(t, []string{"t/wanted"}, namesOf(s.overview().Contended))
	require.Equal(t, waiterCounts{Standbys: 3, Blocked: 1, ContendedLocks: 1}, s.waiters)
}

func TestSpreadsInTroubleComeFirst(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		for i := range electionRows {
			join(t, nodes[0], fmt.Sprint("calm", i), established(0))
		}
		join(t, nodes[0], "x", spread.Report{State: spread.Established, Failing: 1})
		join(t, nodes[0], "y", spread.Report{State: spread.Unhealthy, Leaderless: 1})
		join(t, nodes[0], "z", spread.Report{State: spread.Failing})
		overview := overviewOf(t, New(nodes[0], Options{}))
		require.Equal(t, electionRows+3, overview.SpreadCount)
		require.Len(t, overview.Spreads, electionRows)
		require.Equal(t, []string{"x#spread", "y#spread", "z#spread", "calm0#spread"}, namesOf(overview.Spreads[:4]))
	})
}

func TestRefusedWatchIsNoMissingList(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		join(t, nodes[0], "t/", spread.Report{State: spread.NoWatch, Keys: 1})
		page := get(New(nodes[0], Options{}), "/elections").Body.String()
		require.Contains(t, page, "cannot watch the locks")
		require.NotContains(t, page, "no list of keys")
	})
}

func TestProcessWhoseKeysFailIsMarked(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		join(t, nodes[0], "t/", spread.Report{State: spread.Failing, Keys: 1})
		require.Contains(t, get(New(nodes[0], Options{}), "/elections").Body.String(), `<span class="badge bad">keys fail here</span>`)
	})
}

func TestRecordOfDeathsIsNoKeyAndHasNoRow(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		n, record := nodes[0], quorumlock.Value(spread.Record{Deaths: 2}.Encode())
		member := join(t, n, "t/", spread.Report{State: spread.Established, Keys: 3, Records: 2}, "a", "b", "eu")
		for _, key := range []string{"a", "eu"} {
			_, err := member.Acquire(ctxOf(t), "t/"+key+spread.LockSuffix, quorumlock.Shared(), record)
			require.NoError(t, err)
		}
		join(t, n, "t/eu", established(1), "/inner") // its shared lock also has the record of the key "eu"
		take(t, n, "u", quorumlock.Shared(), record) // an election whose value only looks like a record
		h := New(n, Options{})

		for query, want := range map[string][]string{
			"":                {"t/#spread", "t/eu#spread", "u"},
			"prefix=t/a":      {"t/a"},
			"prefix=t/&all=1": {"t/#spread", "t/a", "t/b", "t/eu", "t/eu#spread", "t/eu/inner"},
		} {
			require.Equal(t, want, namesOf(electionsOf(t, h, query)), query)
		}
		overview := overviewOf(t, h)
		require.Equal(t, []string{"u"}, namesOf(overview.Elections))
		require.Equal(t, []int{1, 2}, []int{overview.ElectionCount, overview.SpreadCount})
		for _, rows := range [][]api.Lock{overview.Spreads, electionsOf(t, h, "")} {
			require.Equal(t, []int{3, 1}, []int{rows[0].Spread.Held, rows[1].Spread.Held})
		}
		require.Contains(t, namesOf(decoded[api.Locks](t, get(h, "/locks.json")).Locks), "t/a#spread")
	})
}

func TestHostileReportStaysText(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		const evil = "\"><script>\u202e&x=#"
		many := []string{evil, "b", "c", "d", "e", "f", "g"}
		join(t, nodes[0], evil, spread.Report{State: evil, Keys: -1, Failing: 9, FailingKeys: many, Leaderless: 1, LeaderlessKeys: many})
		join(t, nodes[0], evil, spread.Report{State: spread.New, Keys: -1, Failing: -20, Leaderless: -1, Records: -5})
		h := New(nodes[0], Options{})

		s := electionsOf(t, h, "")[0].Spread
		require.Equal(t, []int{0, 0, 9, spread.MaxNamedKeys, 1}, []int{s.Keys, s.Held, s.Failing, len(s.FailingKeys), len(s.LeaderlessKeys)})
		for _, path := range []string{"/", "/elections"} {
			page := get(h, path).Body.String()
			require.Contains(t, page, "prefix="+url.QueryEscape(evil))
			require.NotRegexp(t, "<script>|\u202e|&x=", page)
		}
	})
}
