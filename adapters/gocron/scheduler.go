package gocronlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/jonboulle/clockwork"
	"github.com/robfig/cron/v3"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/adapters/internal/once"
)

// DefaultPatience is the default of Options.Patience.
const DefaultPatience = 10 * time.Second

var (
	// ErrSchedule is returned by NewJob for a job whose planned times would differ
	// between replicas.
	ErrSchedule = errors.New("gocronlock: replicas would not have the same planned times")
	// ErrSameName is returned by NewJob for a name that another job of the scheduler
	// has. Ticks are claimed under the job's name.
	ErrSameName = errors.New("gocronlock: another job has this name")
)

// Options configure NewScheduler. The zero value has the defaults.
type Options struct {
	// Clock is the scheduler's clock. Default: the real one. Do not use
	// gocron.WithClock beside it.
	Clock clockwork.Clock
	// Patience bounds the wait for the answer to a claim. Without an answer, the run
	// is given up. It should be long enough for the election of a new leader.
	// Default: 10 s.
	Patience time.Duration
	// Elector, if set, lets only the leader claim runs. Runs that are planned while
	// nobody leads are then missed.
	Elector *Elector
	// OnError is called when a run is skipped although no other replica is known to
	// have claimed it, for example without a majority. Default: gocron's own
	// AfterLockError.
	//
	// It is also called for a run of a singleton job that goes on without its lock:
	// the error matches quorumlock.ErrLost, ErrDenied or ErrQuota. gocron's
	// AfterLockError is not called for these.
	OnError func(job string, err error)
}

// NewScheduler returns a gocron.Scheduler whose jobs run once per planned time in the
// whole cluster. Create it on every replica with the same jobs, under the same names
// (gocron.WithName; the default is the function's name). It accepts gocron's own
// options, except gocron.WithDistributedLocker and gocron.WithDistributedElector.
func NewScheduler(node *quorumlock.Node, o Options, more ...gocron.SchedulerOption) (gocron.Scheduler, error) {
	s, err := newScheduler(node, o, more...)
	if err != nil {
		return nil, err
	}
	s.locker.node = node
	return s, nil
}

func newScheduler(node once.Register, o Options, more ...gocron.SchedulerOption) (*scheduler, error) {
	if o.Clock == nil {
		o.Clock = clockwork.NewRealClock()
	}
	if o.Patience <= 0 {
		o.Patience = DefaultPatience
	}
	l := &locker{
		register: node, clock: o.Clock, patience: o.Patience, elector: o.Elector, onError: o.OnError,
		jobs: make(map[string]*plan),
	}
	more = append(more[:len(more):len(more)], gocron.WithClock(o.Clock), gocron.WithDistributedLocker(l))
	s, err := gocron.NewScheduler(more...)
	if err != nil {
		return nil, err
	}
	return &scheduler{Scheduler: s, locker: l}, nil
}

// A scheduler is a gocron.Scheduler that remembers its jobs for its locker.
type scheduler struct {
	gocron.Scheduler
	locker *locker
}

// Start is like gocron's. Times that passed before it are not run.
func (s *scheduler) Start() {
	s.locker.setRunning(true)
	s.Scheduler.Start()
}

// StopJobs is like gocron's.
func (s *scheduler) StopJobs() error {
	s.locker.setRunning(false)
	return s.Scheduler.StopJobs()
}

// StopJobsWithContext is like gocron's.
func (s *scheduler) StopJobsWithContext(ctx context.Context) error {
	s.locker.setRunning(false)
	return s.Scheduler.StopJobsWithContext(ctx)
}

// NewJob is like gocron's, and can also return ErrSchedule and ErrSameName.
func (s *scheduler) NewJob(d gocron.JobDefinition, t gocron.Task, options ...gocron.JobOption) (gocron.Job, error) {
	var o overlap
	j, err := s.Scheduler.NewJob(d, t, append(slices.Clip(options), noteOverlap(&o))...)
	return s.add(j, o, err)
}

// Update is like gocron's, and can also return ErrSchedule and ErrSameName. It then
// removes the job.
func (s *scheduler) Update(id uuid.UUID, d gocron.JobDefinition, t gocron.Task, options ...gocron.JobOption) (gocron.Job, error) {
	var o overlap
	j, err := s.Scheduler.Update(id, d, t, append(slices.Clip(options), noteOverlap(&o))...)
	return s.add(j, o, err)
}

// add remembers a job that gocron has, or takes it away again.
func (s *scheduler) add(j gocron.Job, o overlap, err error) (gocron.Job, error) {
	if err != nil || j == nil {
		return j, err
	}
	if err := s.locker.remember(j, o); err != nil {
		return nil, errors.Join(fmt.Errorf("job %q: %w", j.Name(), err), s.RemoveJob(j.ID()))
	}
	return j, nil
}

func (l *locker) remember(j gocron.Job, o overlap) error {
	p := &plan{job: j, claims: once.NewClaims(l.register, j.Name(), l.patience),
		overlap: o, singleton: once.NewSingleton(l.node, j.Name(), l.patience, func(err error) { l.report(j.Name(), err) })}
	switch d := j.Schedule().(type) {
	case gocron.CronJobSchedule:
		p.every = intervalOf(d.Crontab)
	case gocron.OneTimeJobSchedule:
		p.once = true
		if len(d.StartAt) == 0 {
			return fmt.Errorf("%w: it starts immediately", ErrSchedule)
		}
	case gocron.DurationJobSchedule:
		p.every = d.Duration
		if d.Duration < time.Millisecond {
			return fmt.Errorf("%w: an interval of less than a millisecond", ErrSchedule)
		}
	case gocron.DailyJobSchedule:
		return l.keep(p, j.Name(), d.Interval)
	case gocron.WeeklyJobSchedule:
		return l.keep(p, j.Name(), d.Interval)
	case gocron.MonthlyJobSchedule:
		return l.keep(p, j.Name(), d.Interval)
	default:
		return fmt.Errorf("%w: %T", ErrSchedule, d)
	}
	return l.keep(p, j.Name(), 1)
}

// intervalOf returns the interval of an "@every" crontab, as gocron's parser rounds
// it, and 0 for any other. A time zone may precede it, and changes nothing.
func intervalOf(crontab string) time.Duration {
	at := strings.Index(crontab, "@every ")
	if at < 0 {
		return 0
	}
	schedule, _ := cron.ParseStandard(strings.TrimSpace(crontab[at:]))
	every, _ := schedule.(cron.ConstantDelaySchedule)
	return every.Delay
}

// keep keeps the plan of a job that runs in every interval of its kind. Were some
// left out, they would be others on a replica that started on another day.
func (l *locker) keep(p *plan, name string, interval uint) error {
	if interval != 1 {
		return fmt.Errorf("%w: %d days, weeks or months are counted from each replica's own start; use a CronJob", ErrSchedule, interval)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if other := l.jobs[name]; other != nil && other.job.ID() != p.job.ID() {
		if _, err := other.job.NextRuns(1); !errors.Is(err, gocron.ErrJobNotFound) {
			return ErrSameName
		}
	}
	l.jobs[name] = p
	return nil
}
