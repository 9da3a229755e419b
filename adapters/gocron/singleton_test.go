package gocronlock

import (
	"bytes"
	"log"
	"strings"
	"sync"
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

// One replica runs a job from 10 s to 25 s. Another plans it for 20 s and 30 s.
func TestSingletonModeHoldsAcrossReplicas(t *testing.T) {
	skip, wait := gocron.WithSingletonMode(gocron.LimitModeReschedule), gocron.WithSingletonMode(gocron.LimitModeWait)
	for name, c := range map[string]struct {
		job             string
		options, global []gocron.JobOption
		update          bool
		want            []int // the seconds in which runs begin
	}{
		"no singleton": {job: "sweep", want: []int{10, 20, 30}},
		"reschedule":   {job: "sweep", options: []gocron.JobOption{skip}, want: []int{10, 30}},
		"wait":         {job: "sweep", options: []gocron.JobOption{wait}, want: []int{10, 25, 30}},
		"global":       {job: "sweep", global: []gocron.JobOption{skip}, want: []int{10, 30}},
		"update":       {job: "sweep", options: []gocron.JobOption{skip}, update: true, want: []int{10, 30}},
		"longest name": {job: strings.Repeat("x", quorumlock.MaxNameLen), options: []gocron.JobOption{skip}, want: []int{10, 30}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, install := testcluster.Simulated(t, five.Replicas)
				nodes := testcluster.Locktest(t, locktest.Config{Options: install})
				zero := time.Now().Truncate(time.Minute)
				until := func(second int) { time.Sleep(time.Until(zero.Add(time.Duration(second) * time.Second))) }

				var mu sync.Mutex
				var began []int
				start := func(replica int) {
					s, err := NewScheduler(nodes.Node(uint64(replica+1)), Options{OnError: func(_ string, err error) { t.Error(err) }},
						gocron.WithGlobalJobOptions(c.global...))
					require.NoError(t, err)
					t.Cleanup(func() { require.NoError(t, s.Shutdown()) })
					task := gocron.NewTask(func() {
						mu.Lock()
						began = append(began, int(time.Since(zero).Seconds()))
						mu.Unlock()
						if replica == 0 {
							until(25)
						}
					})
					d := gocron.CronJob([]string{"10 * * * * *", "20,30 * * * * *"}[replica], true)
					options := append([]gocron.JobOption{gocron.WithName(c.job)}, c.options...)
					if c.update {
						j, err := s.NewJob(d, task, options[0])
						require.NoError(t, err)
						_, err = s.Update(j.ID(), d, task, options...)
						require.NoError(t, err)
					} else {
						_, err = s.NewJob(d, task, options...)
						require.NoError(t, err)
					}
					s.Start()
				}
				require.Less(t, time.Since(zero), 10*time.Second, "a bubble begins at midnight")
				start(0)
				start(1)
				until(35)
				mu.Lock()
				defer mu.Unlock()
				require.Equal(t, c.want, began)
			})
		})
	}
}

func TestOverlapIsSilentWithoutALogger(t *testing.T) {
	var logged bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged) // slog.Default writes there
	synctest.Test(t, func(t *testing.T) {
		node := locktest.New(t, locktest.Config{Replicas: 1, Options: func(o *quorumlock.Options) { o.Logger = nil }}).Node(1)
		_, err := node.Acquire(t.Context(), "job#singleton")
		require.NoError(t, err)
		startInterval(t, node, time.Second, func() { t.Error("the job ran") },
			gocron.WithGlobalJobOptions(gocron.WithSingletonMode(gocron.LimitModeReschedule)))
		time.Sleep(5500 * time.Millisecond)
		require.NotZero(t, node.Stats().Jobs["job"].Skips)
	})
	require.NotContains(t, logged.String(), "runs skipped")
}

func TestShutdownOfTheNodeKeepsTheLockOfARun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := locktest.New(t, locktest.Config{Replicas: 3, Options: func(o *quorumlock.Options) { o.SessionTTL = 10 * time.Second }})
		s, err := NewScheduler(nodes.Node(1), Options{})
		require.NoError(t, err)
		defer func() { require.NoError(t, s.Shutdown()) }()
		began := make(chan time.Time, 1)
		_, err = s.NewJob(gocron.DurationJob(time.Minute), gocron.NewTask(func() {
			began <- time.Now()
			time.Sleep(3 * time.Second)
		}), gocron.WithName("job"), gocron.WithSingletonMode(gocron.LimitModeReschedule))
		require.NoError(t, err)
		s.Start()
		ends := (<-began).Add(3 * time.Second)

		stopped := make(chan error, 1)
		go func() { stopped <- nodes.Node(1).Shutdown(t.Context()) }()
		_, err = nodes.Node(2).Acquire(t.Context(), "job#singleton")
		require.NoError(t, err)
		require.WithinRange(t, time.Now(), ends, ends.Add(time.Second))
		require.NoError(t, <-stopped)
	})
}
