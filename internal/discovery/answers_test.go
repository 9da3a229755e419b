package discovery

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// sharing returns the report of host n, which shares an answer.
func sharing(n int, addresses, added, removed []string) *report.Report {
	return &report.Report{Address: addr(n), Groups: 1, Answer: &report.SharedAnswer{From: addr(n), Addresses: addresses, Added: added, Removed: removed}}
}

// query gives the instance its next answer of Discover, and returns the list that results.
func (in *testInstance) query(hosts ...int) []string {
	time.Sleep(in.times.ListPoll)
	synctest.Wait()
	latest := in.latestAnswer(addrs(hosts...), in.Uptime())
	in.recordAnswer(latest, nil, in.Uptime())
	return latest
}

// queryFor gives the instance the answers in turn.
func (in *testInstance) queryFor(d time.Duration, answers ...[]int) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		for _, hosts := range answers {
			in.query(hosts...)
		}
	}
}

func TestSharedAnswerIsRefused(t *testing.T) {
	for name, r := range map[string]*report.Report{
		"it is from an unlisted instance":        sharing(4, addrs(1, 2, 4), addrs(4), addrs(3)),
		"its list never named a dropped address": sharing(2, addrs(1, 2, 4), addrs(4), nil),
		"no cache explains the added address":    sharing(2, addrs(1, 2, 4), addrs(1), addrs(3)),
		"it is not sorted":                       sharing(2, addrs(1, 2, 5, 4), addrs(4, 5), addrs(3)),
		"it has a malformed address":             sharing(2, append(addrs(1, 2), "x"), []string{"x"}, addrs(3)),
	} {
		runInBubble(t, name, func(t *testing.T, f *fixture) {
			a := f.open(1)
			a.hear(r)
			require.Equal(t, addrs(1, 2, 3), a.query(1, 2, 3))
		})
	}
	runInBubble(t, "it drops a member", func(t *testing.T, f *fixture) {
		a := f.open(1)
		a.follow(leaderReport(clusterOf(1, 1, 3), 3))
		time.Sleep(time.Minute)
		a.hear(sharing(2, addrs(1, 2, 4), addrs(4), addrs(3)))
		require.Equal(t, addrs(1, 2, 3), a.query(1, 2, 3))
		require.Equal(t, addrs(1, 2, 4), a.query(1, 2))
	})
}

func TestSharedAnswerIsTaken(t *testing.T) {
	runInBubble(t, "a dropped instance that answers prevents a founding", func(t *testing.T, f *fixture) {
		a := f.open(1)
		f.open(3).answer(3)
		for range 5 {
			a.hear(sharing(2, addrs(1, 2, 4), addrs(4), addrs(3)))
			a.query(1, 2, 3)
		}
		require.Empty(t, a.report().Obstacle)
		a.ask(3)
		require.Contains(t, a.report().Obstacle, NameAt(addr(3))+" is running, but is missing")
	})
	runInBubble(t, "the instance that shares it founds", func(t *testing.T, f *fixture) {
		a, b := f.open(1), f.open(2)
		b.queryFor(timing.SampleTime, []int{2})
		for range 5 {
			b.query(1, 2)
			b.ask(1)
			a.query(2)
		}
		b.ask(1)
		a.tryFounding()
		require.Nil(t, a.report().Cluster)
		b.requireFounds()
	})
	runInBubble(t, "it is relayed once", func(t *testing.T, f *fixture) {
		a, b := f.open(1), f.open(3)
		a.hear(sharing(2, addrs(1, 2, 3), addrs(3), nil))
		a.query(1, 2)
		a.ask(3)
		require.Equal(t, addrs(1, 2, 3), b.query(1, 2))
		require.Nil(t, b.report().Answer)
	})
}

func TestWhoSharesAnAnswer(t *testing.T) {
	for name, tt := range map[string]struct {
		before       [][]int
		duration     time.Duration
		join, shares bool
	}{
		"an old instance":  {before: [][]int{{1, 2}}, duration: timing.SampleTime, shares: true},
		"a young instance": {before: [][]int{{1, 2}}, duration: time.Minute},
		"one with Join":    {before: [][]int{{1, 2}}, duration: timing.SampleTime, join: true},
		"one with samples": {before: [][]int{{1, 2}, {1, 3}}, duration: 10 * timing.SampleTime},
	} {
		runInBubble(t, name, func(t *testing.T, f *fixture) {
			a := f.open(1, func(cfg *Config) { cfg.Engine.Join = tt.join })
			a.queryFor(tt.duration, tt.before...)
			a.queryFor(4*time.Second, []int{1, 4}, []int{1, 2})
			require.Equal(t, tt.shares, a.report().Answer != nil)
			require.Equal(t, tt.shares, a.report().Obstacle == "")
		})
	}
}

func TestNewAddressLeavesTheList(t *testing.T) {
	runInBubble(t, "at once behind one cache", func(t *testing.T, f *fixture) {
		a := f.open(1)
		a.queryFor(timing.SampleTime, []int{1})
		a.query(1, 2)
		require.Equal(t, addrs(1), a.query(1))
	})
	runInBubble(t, "when no cache returns it any more", func(t *testing.T, f *fixture) {
		a := f.open(1)
		a.queryFor(timing.SampleTime, []int{1})
		a.queryFor(2*time.Second, []int{1, 2}, []int{1})
		require.Equal(t, addrs(1, 2), a.query(1))
		a.queryFor(5*time.Second, []int{1})
		require.Equal(t, addrs(1), a.query(1))
	})
}
