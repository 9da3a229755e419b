package dashboard

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func namesOf(locks []api.Lock) (names []string) {
	for _, l := range locks {
		names = append(names, l.Name)
	}
	return names
}

// The first page says what has been waited for longest and who holds it. Candidates of an
// election wait by design.
func TestWhoWaitsForWhom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, all := simulate(t, 1)
		h := New(all[0], Options{})
		require.Contains(t, get(h, "/").Body.String(), "No requests are waiting")
		take(t, all[0], "blame/election", quorumlock.Value("10.0.0.1:80"))
		queue(t, all[1], "blame/election", quorumlock.Value("10.0.0.2:80"))
		for _, name := range []string{"blame/1", "blame/2"} {
			take(t, all[0], name)
			queue(t, all[1], name)
		}
		take(t, all[2], "blame/3")
		queue(t, all[0], "blame/3")
		h = New(all[0], Options{}) // the other one remembers for a second
		v := decoded[api.Overview](t, well(t, h))
		require.Equal(t, []string{"blame/1", "blame/2", "blame/3"}, namesOf(v.Contended))
		require.False(t, v.Contended[0].WaitingSince.IsZero())
		require.Len(t, v.Blockers, 2)
		first := v.Blockers[0]
		require.Equal(t, []any{"owner-1", 2, 2, 1}, []any{first.Owner, first.Locks, first.Waiters, first.SessionWaits}, "it waits itself")
		require.Zero(t, v.Blockers[1].SessionWaits)
		require.Contains(t, get(h, "/").Body.String(), "Blocking sessions")
	})
}

// An election is shown while nobody leads, and one without values among all locks.
func TestElections(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, nodes []*quorumlock.Node) {
		led := take(t, nodes[0], "vote/led", quorumlock.Value("10.0.0.1:80"), quorumlock.LockDelay(time.Minute))
		queue(t, nodes[1], "vote/led", quorumlock.Value("10.0.0.2:80"))
		take(t, nodes[0], "vote/silent")
		h := New(nodes[0], Options{})
		elections := func(more string) []string {
			require.Equal(t, http.StatusOK, get(h, "/elections?prefix=vote/"+more).Code)
			return namesOf(decoded[api.Elections](t, get(h, "/elections.json?prefix=vote/"+more)).Elections)
		}
		require.Equal(t, []string{"vote/led"}, elections(""))
		require.Equal(t, []string{"vote/led", "vote/silent"}, elections("&all=1"))
		require.NoError(t, nodes[0].Admin().ForceRelease(ctxOf(t), led.Name(), led.Token(), quorumlock.Audit{By: "ann", Reason: "stuck"}))
		require.Equal(t, []string{"vote/led"}, elections(""))
		require.Contains(t, get(h, "/elections?prefix=vote/").Body.String(), `<span class="badge bad">no leader</span>`)
	})
}

// tick lets the clock go on by a millisecond, which is how finely the times of holds and waits are noted.
func tick() { time.Sleep(time.Millisecond) }

// Locks are found by any part of their name, an owner or a session, and shown in the order
// that is asked for.
func TestLocksAreFoundAndOrdered(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, nodes []*quorumlock.Node) {
		s, err := nodes[1].OpenSession(t.Context(), quorumlock.Owner("a finder"))
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, s.Close(context.Background())) })
		take(t, nodes[0], "order/c")
		tick()
		_, err = s.Acquire(ctxOf(t), "order/b")
		require.NoError(t, err)
		tick()
		take(t, nodes[0], "order/a")
		queue(t, nodes[2], "order/b")
		tick()
		for range 2 {
			queue(t, nodes[2], "order/a")
		}
		h := New(nodes[0], Options{})
		for query, want := range map[string][]string{
			"find=rder/b":                   {"order/b"},
			"find=finder":                   {"order/b"},
			"find=" + s.ID().String():       {"order/b"},
			"prefix=order/&find=nothing":    nil,
			"prefix=order/":                 {"order/a", "order/b", "order/c"},
			"prefix=order/&order=age":       {"order/c", "order/b", "order/a"},
			"prefix=order/&order=wait":      {"order/b", "order/a", "order/c"},
			"prefix=order/&order=queue":     {"order/a", "order/b", "order/c"},
			"find=order/&order=age&limit=1": {"order/c"},
		} {
			v := decoded[api.Locks](t, get(h, "/locks.json?"+query))
			require.Equal(t, want, namesOf(v.Locks), query)
			require.Equal(t, strings.Contains(query, "limit"), v.More, query)
			require.Equal(t, http.StatusOK, get(h, "/locks?"+query).Code, query)
		}
		require.Equal(t, http.StatusBadRequest, get(h, "/locks?order=colour").Code)
		session := get(h, "/session?id="+s.ID().String()).Body.String()
		require.Contains(t, session, `data-label="token"`)
		require.Contains(t, session, `data-label="for"`)
	})
}

// From each page of a list one comes back to the page before it.
func TestPreviousPage(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		for _, name := range []string{"back/1", "back/2", "back/3", "back/4", "back/5"} {
			take(t, nodes[0], name)
		}
		h := New(nodes[0], Options{})
		page := func(after string) api.Locks {
			return decoded[api.Locks](t, get(h, "/locks.json?prefix=back/&limit=2&after="+after))
		}
		third := page(page(page("").Next).Next)
		require.Equal(t, []string{"back/5"}, namesOf(third.Locks))
		second := page(third.Previous)
		require.Equal(t, []string{"back/3", "back/4"}, namesOf(second.Locks))
		require.Equal(t, []string{"back/1", "back/2"}, namesOf(page(second.Previous).Locks))
		html := get(h, "/locks?prefix=back/&limit=2&after=back/2").Body.String()
		require.Contains(t, html, `rel="prev"`)
		require.Contains(t, html, `rel="next"`)
		require.NotContains(t, get(h, "/locks?prefix=back/&limit=2").Body.String(), `rel="prev"`)
	})
}

// The replica remembers what happened to a lock, and whose a session was that is gone. All
// that a session loses with its end is one line on the first page.
func TestLostLocksAreRemembered(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, nodes []*quorumlock.Node) {
		h := New(nodes[0], Options{})
		lock := func(name string) api.Lock { return decoded[api.Lock](t, get(h, "/lock.json?name="+name)) }
		testenv.Eventually(t, "changes are followed", func() bool { return !lock("past/a").ChangesSince.IsZero() })
		s, err := nodes[1].OpenSession(t.Context(), quorumlock.Owner("of the past"))
		require.NoError(t, err)
		for _, name := range []string{"past/a", "past/b", "past/c"} {
			_, err := s.Acquire(ctxOf(t), name)
			require.NoError(t, err)
		}
		testenv.Eventually(t, "the last grant was seen", func() bool { return len(lock("past/c").Changes) > 0 }) // while it was known whose the session is
		require.NoError(t, nodes[2].Admin().ForceClose(ctxOf(t), s.ID(), quorumlock.Audit{By: "ann", Reason: "stuck"}))
		lost := func(c api.Change) bool { return c.Kind == "lost" && c.Owner == "of the past" && c.Count == 3 }
		require.Eventually(t, func() bool {
			return slices.ContainsFunc(decoded[api.Overview](t, get(h, "/cluster.json")).News, lost)
		}, patience, time.Millisecond)
		changes := lock("past/a").Changes
		require.Len(t, changes, 2)
		require.Equal(t, []string{"lost", "granted"}, []string{changes[0].Kind, changes[1].Kind})
		require.Equal(t, "of the past", changes[0].Owner)
		require.Contains(t, get(h, "/lock?name=past/a").Body.String(), "<caption>History</caption>")
		require.Contains(t, get(h, "/").Body.String(), "and 2 more")
	})
}

// The last hour is drawn from its beginning on, however short it is yet, with every new leader.
func TestCharts(t *testing.T) {
	p := &history{sampleSpan: pollInterval, terms: map[int]uint64{0: 1}}
	begun := time.Now()
	status := func(term, grants uint64) quorumlock.Status {
		return quorumlock.Status{Ready: true, Groups: []quorumlock.GroupStatus{{Leader: 2, Term: term, Grants: grants, Queued: grants / 4, Waiting: 3}}}
	}
	p.lastStatus, p.lastPoll = status(1, 0), begun
	for i := range uint64(1000) {
		s, now := status(1+i/500, 50*(i+1)), begun.Add(time.Duration(i+1)*pollInterval)
		p.addSampleLocked(p.sampleLocked(s, now, nil))
		p.lastStatus, p.lastPoll = s, now
	}
	all, _, since := p.charts(nil /* waiters */)
	require.Len(t, p.samples, maxSamples)
	require.Equal(t, begun.Add((5000-3600)*time.Second), since)
	var now []string
	for _, c := range all {
		now = append(now, c.Headline)
	}
	require.Equal(t, []string{"10", "3", "25", "1"}, now)
	require.Len(t, p.clusterEvents, 1)
	require.Equal(t, "replica 2 became Raft leader", p.clusterEvents[0].Cause)
	for i := range 2 * maxEventsShown {
		p.recordNotableLocked(api.Change{Kind: "lost", Session: formatUint(uint64(i)), At: begun.Add(time.Duration(1000+i) * pollInterval)})
	}
	news := p.recentEvents(maxEventsShown)
	require.Len(t, news, maxEventsShown)
	require.Equal(t, "leader", news[maxEventsShown-1].Kind, "lost locks do not push it out")
	require.Equal(t, formatUint(2*maxEventsShown-1), news[0].Session)
	require.Equal(t, "M0.0 39.0L120.0 1.0L240.0 20.0", linePath([]float64{0, 2, 1}, 2))
	require.Equal(t, "M0.0 39.0L240.0 39.0", linePath([]float64{0}, 0))
}

// Numbers are set in groups of three, and what would not be seen in a name is shown.
func TestNumbersAndNames(t *testing.T) {
	for n, want := range map[any]string{0: "0", 999: "999", 1000: "1 000", "254711": "254 711", uint64(1766275200000123): "1 766 275 200 000 123"} {
		require.Equal(t, want, strings.Join(digitGroups(n), " "))
	}
	for name, want := range map[string]string{"a b": "a b", " a": "␣a", "a  ": "a␣␣", "a  b": "a␣␣b", "a\u200b": `a\u200b`} {
		require.Equal(t, want, displayName(name))
	}
}

// Without a majority every page says so, that of live changes too.
func TestEveryPageSaysWhatIsWrong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, all := simulate(t, 1)
		h := New(all[0], Options{})
		testenv.Eventually(t, "all replicas are heard", func() bool { return !strings.Contains(get(h, "/live").Body.String(), `id="health"`) })
		sim.Cut(1)
		testenv.Eventually(t, "the quorum is reported lost", func() bool { return strings.Contains(get(h, "/live").Body.String(), "<strong>No majority</strong>") })
	})
}

func TestHistoryRestartsAfterMissedEvents(t *testing.T) {
	h := &history{owners: make(ownerCache), changeBudget: maxChanges}
	h.recordChange(quorumlock.Event{Kind: quorumlock.EventSynced})
	h.recordChange(quorumlock.Event{Kind: quorumlock.EventGranted, Name: "a"})
	require.Len(t, h.changes, 1)
	require.NotZero(t, h.completeSince)

	require.True(t, h.recordChange(quorumlock.Event{Kind: quorumlock.EventMissed}))
	require.Empty(t, h.changes)
	require.Zero(t, h.completeSince)
}
