package gocronlock

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/require"
)

// A runLog notes the minutes in which an hourly job runs.
type runLog struct {
	claims  journal
	mu      sync.Mutex
	minutes []int
}

func (l *runLog) task() gocron.Task {
	return gocron.NewTask(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.minutes = append(l.minutes, int(time.Since(l.claims.start).Minutes()))
	})
}

// slowMonitor delays the return of NewJob and Update until an immediate run has fired.
type slowMonitor struct{ monitor }

func (slowMonitor) JobRegistered(gocron.Job)                            { synctest.Wait() }
func (slowMonitor) JobSchedulingDelay(gocron.Job, time.Time, time.Time) {}

// process runs a scheduler with the job for 35 minutes.
func (l *runLog) process(t *testing.T, how string, d gocron.JobDefinition, option gocron.JobOption) {
	options, global := []gocron.JobOption{option}, []gocron.JobOption{gocron.WithName("job")}
	if how == "global" {
		options, global = global, options
	}
	s, err := newScheduler(&l.claims, Options{OnError: func(_ string, err error) { t.Error(err) }},
		gocron.WithGlobalJobOptions(global...), gocron.WithSchedulerMonitor(slowMonitor{}))
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Shutdown()) }()
	switch how {
	case "update":
		j, err := s.NewJob(gocron.DurationJob(24*time.Hour), l.task())
		require.NoError(t, err)
		s.Start()
		_, err = s.Update(j.ID(), d, l.task(), options...)
		require.NoError(t, err)
	case "after Start":
		s.Start()
		fallthrough
	default:
		_, err = s.NewJob(d, l.task(), options...)
		require.NoError(t, err)
		s.Start()
	}
	require.Contains(t, []gocron.JobSchedule{gocron.DurationJobSchedule{Duration: time.Hour}, gocron.CronJobSchedule{Crontab: "@every 1h"}},
		s.Jobs()[0].Schedule())
	time.Sleep(time.Second)
	if how == "restart" {
		require.NoError(t, s.StopJobs())
		synctest.Wait()
		s.Start()
	}
	time.Sleep(35 * time.Minute)
}

// river#791: deploys come more often than the job's interval.
func TestIntervalOutlastsEachProcess(t *testing.T) {
	fixed := func(o gocron.JobOption) func() gocron.JobOption { return func() gocron.JobOption { return o } }
	for name, c := range map[string]struct {
		option func() gocron.JobOption
		want   []int
	}{
		"plain":           {fixed(gocron.WithTags()), []int{60, 120}},
		"from completion": {fixed(gocron.WithIntervalFromCompletion()), []int{60, 120}},
		"immediately":     {fixed(gocron.WithStartAt(gocron.WithStartImmediately())), []int{0, 70, 140}},
		"past start":      {fixed(gocron.WithStartAt(gocron.WithStartDateTimePast(time.Unix(946_000_800+15*60, 0)))), []int{15, 75, 135}},
		"future start": {func() gocron.JobOption {
			return gocron.WithStartAt(gocron.WithStartDateTime(time.Now().Add(time.Minute)))
		}, []int{1, 71, 141}},
		"no locker": {fixed(gocron.WithDisabledDistributedJobLocker(true)), nil},
	} {
		for _, how := range []string{"before Start", "after Start", "update", "restart", "global"} {
			t.Run(name+"/"+how, func(t *testing.T) {
				for _, d := range []gocron.JobDefinition{gocron.DurationJob(time.Hour), gocron.CronJob("@every 1h", false)} {
					synctest.Test(t, func(t *testing.T) {
						l := &runLog{claims: journal{start: time.Now()}}
						for range 5 {
							l.process(t, how, d, c.option())
						}
						require.Equal(t, c.want, l.minutes, "%T", d)
					})
				}
			})
		}
	}
}

// Released versions count the intervals from their own start, and claim the multiple before each run.
func TestIntervalBesideAnUnalignedScheduler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &runLog{claims: journal{start: time.Now()}}
		time.Sleep(10 * time.Minute)
		old, err := newScheduler(&l.claims, Options{})
		require.NoError(t, err)
		j, err := old.Scheduler.NewJob(gocron.DurationJob(time.Hour), l.task(), gocron.WithName("job"))
		require.NoError(t, err)
		require.NoError(t, old.locker.addJob(j, new(jobState)))
		old.Start()
		time.Sleep(55 * time.Minute)
		for range 4 {
			l.process(t, "before Start", gocron.DurationJob(time.Hour), gocron.WithTags())
		}
		require.NoError(t, old.Shutdown())
		require.Equal(t, []int{70, 120, 180}, l.minutes)
	})
}

func TestStopTimeBeforeTheFirstMultiple(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &journal{start: time.Now()}
		time.Sleep(time.Minute)
		stop := gocron.WithStopAt(gocron.WithStopDateTime(time.Now().Add(time.Minute)))
		r.replica(t, gocron.DurationJob(time.Hour), func() {}, gocron.WithGlobalJobOptions(stop))
		require.Empty(t, r.after(2*time.Hour))
	})
}

// An interval job with one run is a timer, such as "expire this order in an hour". Each job is added in minute 50.
func TestLimitedRuns(t *testing.T) {
	for name, c := range map[string]struct {
		limit   uint
		startIn time.Duration // 0 for no start option
		want    []int
	}{
		"one run waits a whole interval": {limit: 1, want: []int{110}},
		"one run at a chosen multiple":   {limit: 1, startIn: 10 * time.Minute, want: []int{60}},
		"two runs at the multiples":      {limit: 2, want: []int{60, 120}},
		"two runs after a chosen delay":  {limit: 2, startIn: time.Hour, want: []int{110, 170}},
	} {
		for _, scope := range []string{"job", "global"} {
			t.Run(name+"/"+scope, func(t *testing.T) {
				for _, d := range []gocron.JobDefinition{gocron.DurationJob(time.Hour), gocron.CronJob("@every 1h", false)} {
					synctest.Test(t, func(t *testing.T) {
						l := &runLog{claims: journal{start: time.Now()}}
						time.Sleep(50 * time.Minute)
						options, global := []gocron.JobOption{gocron.WithLimitedRuns(c.limit)}, []gocron.JobOption{gocron.WithName("job")}
						if c.startIn > 0 {
							options = append(options, gocron.WithStartAt(gocron.WithStartDateTime(time.Now().Add(c.startIn))))
						}
						if scope == "global" {
							options, global = global, options
						}
						s, err := newScheduler(&l.claims, Options{}, gocron.WithGlobalJobOptions(global...))
						require.NoError(t, err)
						s.Start()
						_, err = s.NewJob(d, l.task(), options...)
						require.NoError(t, err)
						time.Sleep(4 * time.Hour)
						require.NoError(t, s.Shutdown())
						require.Equal(t, c.want, l.minutes, "%T", d)
					})
				}
			})
		}
	}
}
