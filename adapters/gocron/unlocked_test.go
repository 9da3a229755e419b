package gocronlock

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/adapters/internal/five"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/locktest"
)

// The job would run from 10 s to 30 s, and OnError must have been called by 25 s. A run that is denied its lock is skipped.
func TestSingletonWithoutItsLock(t *testing.T) {
	for _, want := range []error{quorumlock.ErrQuota, quorumlock.ErrLost} {
		synctest.Test(t, func(t *testing.T) {
			_, install := testcluster.Simulated(t, five.Replicas)
			nodes := testcluster.Locktest(t, locktest.Config{Options: func(o *quorumlock.Options) {
				install(o)
				o.Quotas = []quorumlock.Quota{{Prefix: "billing/", Holds: 1}}
			}})
			node := nodes.Node(1)
			zero := time.Now().Truncate(time.Minute)
			until := func(second int) { time.Sleep(time.Until(zero.Add(time.Duration(second) * time.Second))) }
			wantRuns, wantSkips := 1, 0
			if want == quorumlock.ErrQuota {
				wantRuns, wantSkips = 0, 1
				_, err := node.Acquire(t.Context(), "billing/other")
				require.NoError(t, err)
			}

			var runs atomic.Int32
			reports := make(chan error, 8)
			s, err := NewScheduler(node, Options{OnError: func(_ string, err error) { reports <- err }})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, s.Shutdown()) })
			_, err = s.NewJob(gocron.CronJob("10 * * * * *", true), gocron.NewTask(func() { runs.Add(1); until(30) }),
				gocron.WithName("billing/report"), gocron.WithSingletonMode(gocron.LimitModeReschedule))
			require.NoError(t, err)
			s.Start()
			until(15)
			if want == quorumlock.ErrLost {
				require.NoError(t, node.Close())
			}
			until(25)
			early := len(reports)
			until(35)
			require.EqualValues(t, wantRuns, runs.Load(), want)
			require.Equal(t, 1, early, want)
			require.ErrorIs(t, <-reports, want)
			require.Empty(t, reports)
			require.EqualValues(t, wantSkips, node.Stats().Jobs["billing/report"].Skips)
		})
	}
}
