package gocronlock

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/jonboulle/clockwork"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/adapters/internal/once"
)

// DefaultPatience is the default of Options.Patience, the timeout for claiming a run.
const DefaultPatience = 10 * time.Second

var (
	// ErrSchedule is returned by NewJob for a job whose planned times would differ
	// between replicas.
	ErrSchedule = errors.New("gocronlock: replicas would not have the same planned times")
	// ErrSameName is returned by NewJob if another job of the scheduler has the same name. Names must be unique,
	// because the cluster records by job name which runs have been claimed (reserved by one replica).
	ErrSameName = errors.New("gocronlock: another job has this name")

	errUnnamed = errors.New("gocronlock: the name of a function literal can change in the next build, which would then repeat the runs of this one. " +
		"Pass gocron.WithName. If the job is deployed already, use the name that `quorumlock jobs` shows")
	errZone = fmt.Errorf(`%w: the schedule depends on the time zone of this process. Name the zone with gocron.WithLocation, or as in "CRON_TZ=Europe/Berlin 0 4 * * *"`, ErrSchedule)
)

// functionLiteral matches the names that the compiler makes up, such as main.run.func2.1. They depend on the version of Go,
// and on the other literals in the function.
var functionLiteral = regexp.MustCompile(`\.func\d+(\.[^/]*)?$`)

// Options configure NewScheduler. The zero value selects the defaults.
type Options struct {
	// Clock is the scheduler's clock. Use it instead of gocron.WithClock. Default: the real clock.
	Clock clockwork.Clock
	// Patience is the timeout for claiming a run, after which the run is abandoned. It should be long enough for the
	// election of a new Raft leader. Default: 10 s.
	Patience time.Duration
	// Elector, if set, lets only the replica that it elects claim runs. Runs that are planned while no replica is
	// elected are then missed.
	Elector *Elector
	// OnError is called when a run is skipped although no other replica is known to have claimed it, for example
	// without a quorum, or because it was planned before a new cluster began. Default: only gocron's own AfterLockError
	// is called, and not for planned times that gocron itself passed over. With or without OnError, a lost run is logged,
	// and counted in quorumlock.Stats.Jobs.
	//
	// It is also called when a run of a singleton job (gocron.WithSingletonMode) loses its lock and continues: the error
	// matches quorumlock.ErrLost. gocron's AfterLockError is not called for that.
	OnError func(job string, err error)
}

// NewScheduler returns a gocron.Scheduler whose jobs run once per planned time in the
// whole cluster. Create it on every replica with the same jobs, under the same names
// (gocron.WithName). The default is the function's name, so NewJob refuses a function
// literal without that option. The scheduler accepts gocron's own options, except
// gocron.WithDistributedLocker and gocron.WithDistributedElector.
func NewScheduler(node *quorumlock.Node, o Options, opts ...gocron.SchedulerOption) (gocron.Scheduler, error) {
	s, err := newScheduler(node, o, opts...)
	if err != nil {
		return nil, err
	}
	s.locker.node = node
	return s, nil
}

// newScheduler implements NewScheduler. claimStore is the cluster's record of claimed runs: a node, or a fake in tests.
func newScheduler(claimStore once.Register, o Options, opts ...gocron.SchedulerOption) (*scheduler, error) {
	if o.Clock == nil {
		o.Clock = clockwork.NewRealClock()
	}
	if o.Patience <= 0 {
		o.Patience = DefaultPatience
	}
	l := &locker{
		claimStore: claimStore, clock: o.Clock, claimTimeout: o.Patience, elector: o.Elector, onError: o.OnError,
		jobs: make(map[string]*jobState), adding: make(map[chan struct{}]bool),
	}
	opts = append(opts[:len(opts):len(opts)], gocron.WithClock(o.Clock), gocron.WithDistributedLocker(l))
	s, err := gocron.NewScheduler(opts...)
	if err != nil {
		return nil, err
	}
	return &scheduler{Scheduler: s, locker: l}, nil
}

// A scheduler is a gocron.Scheduler that registers its jobs with its locker.
type scheduler struct {
	gocron.Scheduler
	locker *locker
}

// Start implements gocron.Scheduler. Planned times that passed before the start are not run.
func (s *scheduler) Start() {
	s.locker.setRunning(true)
	s.Scheduler.Start()
}

// StopJobs implements gocron.Scheduler.
func (s *scheduler) StopJobs() error {
	s.locker.setRunning(false)
	return s.Scheduler.StopJobs()
}

// StopJobsWithContext implements gocron.Scheduler.
func (s *scheduler) StopJobsWithContext(ctx context.Context) error {
	s.locker.setRunning(false)
	return s.Scheduler.StopJobsWithContext(ctx)
}

// NewJob implements gocron.Scheduler. It can also return ErrSchedule and ErrSameName.
func (s *scheduler) NewJob(d gocron.JobDefinition, t gocron.Task, options ...gocron.JobOption) (gocron.Job, error) {
	return s.add(d, options, func(all []gocron.JobOption) (gocron.Job, error) { return s.Scheduler.NewJob(d, t, all...) })
}

// Update implements gocron.Scheduler. It refuses the same jobs as NewJob, and then removes the job.
func (s *scheduler) Update(id uuid.UUID, d gocron.JobDefinition, t gocron.Task, options ...gocron.JobOption) (gocron.Job, error) {
	return s.add(d, options, func(all []gocron.JobOption) (gocron.Job, error) { return s.Scheduler.Update(id, d, t, all...) })
}

// add creates a job with gocron's NewJob or Update, and adds it to the locker. If the locker rejects the job, it is
// removed from gocron.
func (s *scheduler) add(d gocron.JobDefinition, options []gocron.JobOption, create func([]gocron.JobOption) (gocron.Job, error)) (gocron.Job, error) {
	defer s.locker.beginAdd()()
	js := &jobState{hasOwnName: includesOptionLike(options, gocron.WithName("any"))}
	j, err := create(append(slices.Clip(options),
		detectZone[gocron.JobOption](&js.zone),
		detectOptionsLike(&js.isUnclaimed, withoutClaims()...),
		detectOwnStart(&js.hasOwnStart),
		startAtMultiple(d),
		detectOverlapPolicy(&js.overlapPolicy),
		detectOption(&js.fromCompletion, gocron.WithIntervalFromCompletion()),
		optionUnlessSet(gocron.WithEventListeners(gocron.AfterJobRunsWithPanic(s.locker.reportPanic))),
	))
	if err != nil || j == nil {
		return j, err
	}
	if err := s.locker.addJob(j, js); err != nil {
		return nil, errors.Join(fmt.Errorf("job %s: %w", once.Quote(j.Name()), err), s.RemoveJob(j.ID()))
	}
	return j, nil
}

// beginAdd makes awaitAdds wait until end is called. A running gocron may fire a job before NewJob or Update returns it.
func (l *locker) beginAdd() (end func()) {
	done := make(chan struct{})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.adding[done] = true
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.adding, done)
		close(done)
	}
}

// awaitAdds waits for the calls of NewJob and Update that are in progress.
func (l *locker) awaitAdds(ctx context.Context) error {
	l.mu.Lock()
	adding := maps.Clone(l.adding)
	l.mu.Unlock()
	for done := range adding {
		select {
		case <-done:
		case <-ctx.Done():
		}
		if err := ctx.Err(); err != nil { // also if the job was rejected
			return err
		}
	}
	return nil
}

// addJob checks that all replicas give j the same name and planned times, and completes the job's state.
func (l *locker) addJob(j gocron.Job, js *jobState) error {
	switch {
	case js.isUnclaimed:
	case !js.hasOwnName && functionLiteral.MatchString(j.Name()):
		return errUnnamed
	case dependsOnProcessZone(j.Schedule(), js.zone, l.clock.Now()):
		return errZone
	}
	js.job, js.claimer = j, once.NewClaims(l.claimStore, j.Name(), l.claimTimeout)
	js.singleton = once.NewSingleton(l.node, j.Name(), l.claimTimeout, func(err error) { l.report(j.Name(), err) })
	switch d := j.Schedule().(type) {
	case gocron.CronJobSchedule:
		js.interval = intervalOf(d.Crontab)
	case gocron.OneTimeJobSchedule:
		js.oneTimes = d.StartAt
		if len(d.StartAt) == 0 {
			return fmt.Errorf("%w: it starts immediately", ErrSchedule)
		}
	case gocron.DurationJobSchedule:
		js.interval = d.Duration
		if d.Duration < time.Millisecond {
			return fmt.Errorf("%w: an interval of less than a millisecond", ErrSchedule)
		}
	case gocron.DailyJobSchedule:
		return l.storeJob(js, j.Name(), d.Interval)
	case gocron.WeeklyJobSchedule:
		return l.storeJob(js, j.Name(), d.Interval)
	case gocron.MonthlyJobSchedule:
		return l.storeJob(js, j.Name(), d.Interval)
	default:
		return fmt.Errorf("%w: %T", ErrSchedule, d)
	}
	return l.storeJob(js, j.Name(), 1 /* calendarStep */)
}

// storeJob stores a job's state under its name. calendarStep is the N of a job that runs every N days, weeks or months,
// and callers pass 1 for other schedules. storeJob accepts only 1: each replica counts from its own start, so with a
// larger step the replicas could plan different dates.
func (l *locker) storeJob(js *jobState, name string, calendarStep uint) error {
	if calendarStep != 1 {
		return fmt.Errorf("%w: %d days, weeks or months are counted from each replica's own start; use a CronJob", ErrSchedule, calendarStep)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if other := l.jobs[name]; other != nil && other.job.ID() != js.job.ID() {
		if _, err := other.job.NextRuns(1); !errors.Is(err, gocron.ErrJobNotFound) {
			return ErrSameName
		}
	}
	if js.hasOwnStart { // each replica fires at its own point in the interval
		js.claimer.Lateness += js.interval
	}
	js.follower = &jobState{job: js.job, interval: js.interval, oneTimes: js.oneTimes}
	l.jobs[name] = js
	return nil
}
