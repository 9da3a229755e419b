package gocronlock

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/require"
)

// A journal is the register of one job. It notes the claims that won, counted from its
// own start, which in a bubble is midnight.
type journal struct {
	start time.Time

	mu  sync.Mutex
	won []time.Duration
}

func (r *journal) ClaimTime(_ context.Context, _ string, planned time.Time) (bool, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	tick := planned.Sub(r.start)
	if n := len(r.won); n > 0 && tick <= r.won[n-1] {
		return false, nil
	}
	r.won = append(r.won, tick)
	return true, nil
}

// after lets the bubble's time pass, and returns what was claimed until then.
func (r *journal) after(d time.Duration) []time.Duration {
	time.Sleep(d)
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.won
}

// replica starts a scheduler with one job.
func (r *journal) replica(t *testing.T, d gocron.JobDefinition, task func(), more ...gocron.SchedulerOption) (gocron.Scheduler, gocron.Job) {
	s, err := newScheduler(r, Options{}, append(more, gocron.WithLocation(time.UTC))...)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Shutdown()) })
	j, err := s.NewJob(d, gocron.NewTask(task), gocron.WithName("job"))
	require.NoError(t, err)
	s.Start()
	return s, j
}

func TestEveryRunsOncePerInterval(t *testing.T) {
	for _, crontab := range []string{"@every 4s", "@every 4.5s", "CRON_TZ=UTC @every 4s", "TZ=UTC @every 4s "} {
		t.Run(crontab, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &journal{start: time.Now()}
				for range 3 {
					r.replica(t, gocron.CronJob(crontab, false), func() {})
					r.after(time.Second)
				}
				require.Equal(t, []time.Duration{4 * time.Second, 8 * time.Second, 12 * time.Second}, r.after(12*time.Second))
			})
		})
	}
}

func TestTimesOfAPauseAreNotClaimed(t *testing.T) {
	for name, d := range map[string]gocron.JobDefinition{
		"cron":     gocron.CronJob("0 * * * *", false),
		"every":    gocron.CronJob("@every 1h", false),
		"duration": gocron.DurationJob(time.Hour),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &journal{start: time.Now()}
				s, j := r.replica(t, d, func() {})
				r.after(30 * time.Minute)
				for range 2 * initialLookahead { // each start adds to gocron's list
					require.NoError(t, s.StopJobs())
					r.after(time.Hour)
					s.Start()
					synctest.Wait()
				}
				require.NoError(t, j.RunNow())
				require.Empty(t, r.after(time.Minute))
				require.Equal(t, []time.Duration{9 * time.Hour, 10 * time.Hour}, r.after(2*time.Hour))
			})
		})
	}
}

// The first run lasts until 7:30, and gocron skips or queues the times in between.
func TestTimesSkippedAtALimitAreNotClaimed(t *testing.T) {
	for mode, want := range map[gocron.LimitMode][]time.Duration{
		gocron.LimitModeReschedule: {time.Hour, 8 * time.Hour, 9 * time.Hour},
		gocron.LimitModeWait:       {time.Hour, 7 * time.Hour, 8 * time.Hour, 9 * time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := &journal{start: time.Now()}
			task := sync.OnceFunc(func() { time.Sleep(390 * time.Minute) })
			r.replica(t, gocron.CronJob("0 * * * *", false), task, gocron.WithLimitConcurrentJobs(1, mode))
			require.Equal(t, want, r.after(9*time.Hour))
		})
	}
}

func TestDueTellsEarlyFromLate(t *testing.T) {
	var list planned
	p := &jobState{job: &list}
	due := dueSeconds(p)
	list.set(60, 120, 180)
	require.Equal(t, 120.0, due(119.9), "60 was skipped, and the timer is early")
	list.set(200, 201, 202)
	require.Equal(t, 200.0, due(200.7), "late, although 201 is nearer")
	require.Equal(t, 201.0, due(200.8), "by hand")
	require.Equal(t, ErrNotPlanned, due(201), "the timer of 201 must not take 202")
	require.Equal(t, 202.0, due(202))
}
