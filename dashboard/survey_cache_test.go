package dashboard

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// A scan that takes longer than a page may wait is finished, shared, and not repeated soon.
func TestSlowSurveyOutlivesItsPage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c surveyCache
		var runs atomic.Int64
		slow := func(ctx context.Context) api.Overview {
			n := int(runs.Add(1))
			select {
			case <-time.After(overviewQueryTimeout * 3 / 2):
				return api.Overview{ElectionCount: n}
			case <-ctx.Done():
				return api.Overview{Partial: "canceled"}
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
	})
}

func TestOldSurveyIsDated(t *testing.T) {
	var p overviewPage
	p.Elections, p.ScannedAt = []api.Lock{{Name: "mailer"}}, time.Now().Add(-time.Hour)
	require.Regexp(t, `Singletons <span class="quiet">as of <time[^>]*>6\d min`, renderOverview(p))
}
