package dashboard

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/locktest"
)

// A scan that takes longer than a page may wait is finished, shared, and not repeated soon.
func TestSlowSurveyOutlivesItsPage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c surveyCache
		var runs atomic.Int64
		const cost = overviewQueryTimeout * 3 / 2
		slow := func(ctx context.Context) (api.Overview, time.Duration) {
			n := int(runs.Add(1))
			select {
			case <-time.After(cost):
				return api.Overview{ElectionCount: n}, cost
			case <-ctx.Done():
				return api.Overview{Partial: "canceled"}, 0
			}
		}
		start := time.Now()
		require.Contains(t, c.get(t.Context(), slow).Partial, "still running")
		require.Equal(t, overviewQueryTimeout, time.Since(start))
		require.Equal(t, 1, c.get(t.Context(), slow).ElectionCount)
		<-time.After(maxScanReuse / 2)
		require.Equal(t, 1, c.get(t.Context(), slow).ElectionCount)
		require.EqualValues(t, 1, runs.Load())

		<-time.After(maxScanReuse)
		require.Equal(t, 1, c.get(t.Context(), slow).ElectionCount, "the older result is shown meanwhile")
		stale := context.WithValue(t.Context(), staleKey{}, true)
		require.Contains(t, c.get(stale, slow).Partial, "still running", "nothing from before the outage is reused")
		require.Equal(t, 3, c.get(stale, slow).ElectionCount)

		<-time.After(time.Hour)
		require.Contains(t, c.get(stale, slow).Partial, "still running", "a result of long ago is not shown")
		require.Equal(t, 4, c.get(stale, slow).ElectionCount)
	})
}

// The scan of the fast tier times out on the dead replica's slots. That must not make the page reuse its result for long.
func TestFirstPageFollowsASingletonWhoseReplicaDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(probe.UseBubbleClock())
		c := locktest.New(t, locktest.Config{Replicas: 3, Seed: 1, Options: func(o *quorumlock.Options) {
			o.ElectionTimeout, o.SessionTTL = time.Second, 10*time.Second
		}})
		take(t, c.Node(2), "mailer", quorumlock.Value("old"))
		for i := range 30 {
			take(t, c.Node(1), fmt.Sprint("fast/", i))
		}
		h := newHandler(c.Node(1), Options{})
		elected := make(chan error, 1)
		go func() {
			_, err := c.Node(1).Acquire(t.Context(), "mailer", quorumlock.Value("new"))
			elected <- err
		}()
		require.NoError(t, c.Crash(2))

		timedOut := false
		for len(elected) == 0 {
			timedOut = timedOut || decoded[api.Overview](t, get(h, "/cluster.json")).Partial != ""
			<-time.After(time.Second)
		}
		require.NoError(t, <-elected)
		require.True(t, timedOut, "the dead replica must have owned a slot")
		<-time.After(2 * overviewQueryTimeout)
		shown := decoded[api.Overview](t, get(h, "/cluster.json")).Elections
		require.Len(t, shown, 1)
		require.Equal(t, "new", shown[0].Holders[0].Value)
	})
}

func TestOldSurveyIsDated(t *testing.T) {
	var p overviewPage
	p.Elections, p.ScannedAt = []api.Lock{{Name: "mailer"}}, time.Now().Add(-time.Hour)
	require.Regexp(t, `Singletons <span class="quiet">as of <time[^>]*>6\d min`, renderOverview(p))
	p.Elections, p.CanListLocks = nil, true
	require.Regexp(t, `No requests were waiting <time[^>]*>6\d min`, renderOverview(p))
}
