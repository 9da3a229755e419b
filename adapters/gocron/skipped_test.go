package gocronlock

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/locktest"
)

// startInterval starts a scheduler with one job, and returns what its OnError gets.
func startInterval(t *testing.T, node *quorumlock.Node, interval time.Duration, task func(), option gocron.SchedulerOption) <-chan error {
	reports := make(chan error, 100)
	s, err := NewScheduler(node, Options{OnError: func(_ string, err error) { reports <- err }}, option)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Shutdown()) })
	_, err = s.NewJob(gocron.DurationJob(interval), gocron.NewTask(task), gocron.WithName("job"))
	require.NoError(t, err)
	s.Start()
	return reports
}

func TestRunThatANewClusterSkipsIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Hour)
		node := locktest.New(t, locktest.Config{Instances: 1}).Node(1)
		for range 2 { // the second finds the time in the register
			reports := startInterval(t, node, 24*time.Hour, func() { t.Error("the job ran") },
				gocron.WithGlobalJobOptions(gocron.WithStartAt(gocron.WithStartImmediately())))
			time.Sleep(3 * time.Second)
			require.Len(t, reports, 1)
			err := <-reports
			require.ErrorContains(t, err, "before this cluster began")
			require.NotErrorIs(t, err, ErrTaken)
		}
	})
}

// The first run outlasts two planned times.
func TestTimesBehindALongRun(t *testing.T) {
	for name, c := range map[string]struct {
		option gocron.SchedulerOption
		missed bool
	}{
		"limit":           {gocron.WithLimitConcurrentJobs(1, gocron.LimitModeReschedule), true},
		"wait":            {gocron.WithGlobalJobOptions(gocron.WithSingletonMode(gocron.LimitModeWait)), true},
		"reschedule":      {gocron.WithGlobalJobOptions(gocron.WithSingletonMode(gocron.LimitModeReschedule)), false},
		"from completion": {gocron.WithGlobalJobOptions(gocron.WithIntervalFromCompletion()), false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node := locktest.New(t, locktest.Config{Instances: 1}).Node(1)
				first := time.Now().Truncate(time.Second).Add(2 * time.Second).UTC()
				time.Sleep(time.Until(first) - 300*time.Millisecond)
				reports := startInterval(t, node, time.Second, sync.OnceFunc(func() {
					if late := time.Since(first); late > 100*time.Millisecond {
						t.Errorf("the first run is %v after the multiple", late)
					}
					time.Sleep(2500 * time.Millisecond)
				}), c.option)
				time.Sleep(5 * time.Second)
				require.Equal(t, c.missed, node.Stats().Jobs["job"].Skips > 0)
				if !c.missed {
					require.Empty(t, reports)
					return
				}
				require.NotEmpty(t, reports)
				require.ErrorContains(t, <-reports, "missed the runs from "+first.Add(time.Second).Format(time.RFC3339))
			})
		})
	}
}

func TestRunWithoutAnElectedReplicaIsCounted(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	synctest.Test(t, func(t *testing.T) {
		node := locktest.New(t, locktest.Config{Instances: 1}).Node(1)
		const interval = 20 * time.Second
		blocker, err := node.Acquire(t.Context(), "leader")
		require.NoError(t, err)
		var runs atomic.Int32
		start := func() {
			elector := NewElector(node, "leader")
			t.Cleanup(elector.Stop)
			s, err := NewScheduler(node, Options{Elector: elector})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, s.Shutdown()) })
			_, err = s.NewJob(gocron.DurationJob(interval), gocron.NewTask(func() { runs.Add(1) }), gocron.WithName("job"))
			require.NoError(t, err)
			s.Start()
		}
		start()
		time.Sleep(interval + 15*time.Second)
		require.EqualValues(t, 1, node.Stats().Jobs["job"].Skips)

		start()
		require.NoError(t, blocker.Release(t.Context()))
		time.Sleep(interval)
		require.EqualValues(t, 1, runs.Load())
		require.EqualValues(t, 1, node.Stats().Jobs["job"].Skips, "the follower finds the leader's claim")
	})
}
