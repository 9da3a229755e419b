package dashboard

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// A scan that takes longer than a page may wait is finished, shared, and not repeated soon.
func TestSlowSurveyOutlivesItsPage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c surveyCache
		var runs atomic.Int64
		const cost = overviewQueryTimeout * 3 / 2
		slow := func(ctx context.Context) (surveyResult, time.Duration) {
			n := int(runs.Add(1))
			select {
			case <-time.After(cost):
				return surveyResult{Overview: api.Overview{ElectionCount: n}}, cost
			case <-ctx.Done():
				return emptySurvey("canceled"), 0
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

func TestOnePausedSurveyIsNotReusedForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c surveyCache
		for i, cost := range []time.Duration{time.Millisecond, 5 * time.Second, time.Millisecond} {
			survey := func(context.Context) (surveyResult, time.Duration) {
				return surveyResult{Overview: api.Overview{ElectionCount: i}}, cost
			}
			require.Equal(t, i, c.get(t.Context(), survey).ElectionCount)
			<-time.After(time.Second)
		}
	})
}

// The scan of the fast tier waits for the dead replica's slots, until it times out or they have moved. Neither must make the
// page reuse its result for long, so the first look at the page comes at various times after the crash.
func TestFirstPageFollowsASingletonWhoseReplicaDies(t *testing.T) {
	waited := false
	for round := range testenv.Sized(t, 6, 1) {
		firstLook := time.Duration(round) * time.Second
		crashLeader := round%3 == 1 // not always: the slots may move before a page sees a quorum again
		synctest.Test(t, func(t *testing.T) {
			c := locktest.New(t, locktest.Config{Replicas: 3, Seed: 1, Options: func(o *quorumlock.Options) {
				o.ElectionTimeout, o.SessionTTL = time.Second, 10*time.Second
			}})
			followers, err := c.Followers(t.Context())
			require.NoError(t, err)
			survivor, victim := c.Node(followers[0]), followers[1]
			if crashLeader {
				victim, err = c.Leader(t.Context())
				require.NoError(t, err)
			}
			take(t, c.Node(victim), "mailer", quorumlock.Value("old"))
			// The page scans the fast tier only if a live owner reports locks.
			for slot, owner := range []*quorumlock.Node{c.Node(victim), survivor} {
				simtest.TakeSlot(t, owner, slot)
				take(t, survivor, simtest.NameInSlot(slot, 0))
			}
			h := newHandler(survivor, Options{})
			elected := make(chan error, 1)
			go func() {
				_, err := survivor.Acquire(t.Context(), "mailer", quorumlock.Value("new"))
				elected <- err
			}()
			require.NoError(t, c.Crash(victim))

			for <-time.After(firstLook); len(elected) == 0; <-time.After(time.Second) {
				page := decoded[api.Overview](t, get(h, "/cluster.json"))
				waited = waited || page.Partial != ""
			}
			require.NoError(t, <-elected)
			<-time.After(2 * overviewQueryTimeout)
			shown := decoded[api.Overview](t, get(h, "/cluster.json")).Elections
			require.Len(t, shown, 1)
			require.Equal(t, "new", shown[0].Holders[0].Value, "first look after %v", firstLook)
		})
	}
	require.True(t, waited, "the dead replica must have owned a slot")
}

func TestOldSurveyIsDated(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		var p overviewPage
		p.Elections, p.ScannedAt = []api.Lock{{Name: "mailer"}}, time.Now().Add(-time.Hour)
		require.Regexp(t, `Singletons <span class="quiet">as of <time[^>]*>6\d min`, renderOverview(nodes[0], p))
		p.Elections, p.Waiters = nil, new(waiterCounts)
		require.Regexp(t, `No requests were waiting <time[^>]*>6\d min`, renderOverview(nodes[0], p))
	})
}
