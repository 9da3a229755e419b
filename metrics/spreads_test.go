package metrics_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/locktest"
	"github.com/quorumlock/quorumlock/metrics"
)

func TestSpreadHasNoSeriesForEachKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		quotas := []quorumlock.Quota{{Prefix: "tenant/key-capped", Holds: 1}}
		n := locktest.New(t, locktest.Config{Replicas: 1, Options: func(o *quorumlock.Options) { o.Quotas = quotas }}).Node(1)
		r := gather(t, metrics.New(n))
		var listFails atomic.Bool
		list := func(context.Context) ([]string, error) {
			if listFails.Load() {
				return nil, errors.New("no database")
			}
			return []string{"key-a", "key-b", "key-broken", "key-capped-1", "key-capped-2", "key-capped-3"}, nil
		}
		lead := func(ctx context.Context, key string, _ *election.Term) error {
			if key == "key-broken" {
				return errors.New("no such tenant")
			}
			<-ctx.Done()
			return nil
		}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		running.Go(func() { _ = election.Spread(ctx, n, "tenant/", list, lead) }) // ends with the context

		time.Sleep(25 * time.Second)
		got := valuesOf(t, r, "tenant/")
		require.Greater(t, got["spread_failures_total"], 2.0)
		delete(got, "spread_failures_total")
		// The two keys that the quota refuses are both failing and without a leader.
		require.Equal(t, map[string]float64{
			"spread_keys": 6, "spread_keys_held": 4, "spread_keys_failing": 3, "spread_keys_leaderless": 2, "spread_list_failing": 0,
		}, got)
		families, err := r.Gather()
		require.NoError(t, err)
		for _, f := range families {
			require.NotRegexp(t, `key-(a|b|capped-)`, f.String()) // the quota has its own prefix as a label
			require.NotContains(t, f.String(), "no such tenant", "an error may have secrets")
		}

		listFails.Store(true)
		time.Sleep(10 * time.Second)
		require.EqualValues(t, 1, valuesOf(t, r, "tenant/")["spread_list_failing"])

		cancel()
		running.Wait()
		require.Empty(t, valuesOf(t, r, "tenant/"))
	})
}
