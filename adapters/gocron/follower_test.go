package gocronlock

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/locktest"
)

func TestFollowerOfAHealthyLeaderCountsNoSkip(t *testing.T) {
	for name, c := range map[string]struct {
		option gocron.JobOption
		takes  time.Duration
	}{
		"control":           {gocron.WithTags("plain"), 0},
		"start immediately": {gocron.WithStartAt(gocron.WithStartImmediately()), 0},
		"start time":        {nil, 0},
		"from completion":   {gocron.WithIntervalFromCompletion(), 25 * time.Second},
		"reschedule":        {gocron.WithSingletonMode(gocron.LimitModeReschedule), 70 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node := locktest.New(t, locktest.Config{Replicas: 1}).Node(1)
				var runs atomic.Int32
				endRuns := make(chan struct{})
				start := func() {
					elector := NewElector(node, "leader")
					t.Cleanup(elector.Stop)
					time.Sleep(time.Second)
					s, err := NewScheduler(node, Options{Elector: elector}, gocron.WithStopTimeout(2*time.Minute))
					require.NoError(t, err)
					t.Cleanup(func() { require.NoError(t, s.Shutdown()) })
					option := c.option
					if option == nil {
						option = gocron.WithStartAt(gocron.WithStartDateTime(time.Now().Add(time.Second)))
					}
					_, err = s.NewJob(gocron.DurationJob(time.Minute), gocron.NewTask(func() {
						runs.Add(1)
						select {
						case <-time.After(c.takes):
						case <-endRuns:
						}
					}), gocron.WithName("job"), option)
					require.NoError(t, err)
					s.Start()
				}
				time.Sleep(40 * time.Second)
				start()
				time.Sleep(25 * time.Second)
				start()
				time.Sleep(3 * time.Minute)
				// gocron's Shutdown spins while a run is in progress, and simulated time then stands still.
				close(endRuns)
				time.Sleep(5 * time.Second)
				require.NotZero(t, runs.Load())
				require.Zero(t, node.Stats().Jobs["job"].Skips, "%d runs", runs.Load())
			})
		})
	}
}
