package asynqlock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hibiken/asynq"
	"github.com/robfig/cron/v3"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/adapters/internal/once"
)

const (
	// DefaultPatience is the default of Options.Patience, the timeout for claiming a planned time and for enqueuing.
	DefaultPatience = 10 * time.Second
	// DefaultCatchUp is the default of Options.CatchUp.
	DefaultCatchUp = time.Minute
)

// ErrSameName is returned by Register for a name that is already registered.
var ErrSameName = errors.New("asynqlock: another task has this name")

// Options configure NewScheduler. The zero value selects the defaults.
type Options struct {
	// Scheduler holds asynq's own options. PostEnqueueFunc is called for each task that this replica enqueues or fails
	// to enqueue. The other callbacks are not called.
	Scheduler asynq.SchedulerOpts
	// Leader is the name of the lock that elects the leader, the one replica that enqueues. Default: "asynq/scheduler".
	Leader string
	// Clock is the replica's clock. Default: time.Now, which is asynq's.
	Clock func() time.Time
	// Patience is the timeout for claiming a planned time (recording in the cluster that this replica handles it), and
	// for enqueuing the task in Redis. It should be long enough for the election of a new Raft leader. Default: 10 s.
	Patience time.Duration
	// CatchUp is how far back a new leader enqueues missed tasks. Set it above the nodes' SessionTTL. If all missed
	// times are older, only the latest is enqueued, provided that it became due while this replica was up. Default: 1
	// min.
	CatchUp time.Duration
}

// A Scheduler is an asynq.Scheduler that enqueues on only one replica of the cluster.
// It is safe for concurrent use.
type Scheduler struct {
	asynq      *asynq.Scheduler
	intervals  *cron.Cron // fires "@every" entries at the multiples, since asynq accepts no custom schedule
	client     *asynq.Client
	redis      idempotentRedis // the Redis connections of client; a retried enqueue creates no duplicate
	claimStore once.Register   // the cluster's record of claimed planned times; a *quorumlock.Node, or a fake in tests
	opts       Options
	campaign   func(onElected func()) *once.Leader // starts the campaign for leadership

	ctx    context.Context // canceled by Shutdown
	cancel context.CancelFunc
	leader *once.Leader // set by Start

	mu      sync.Mutex
	entries map[*asynq.Task]*entry // keyed by the placeholder task that is registered with asynq
}

// An entry is a registered task and its schedule.
type entry struct {
	id             string       // asynq's entry ID
	intervalID     cron.EntryID // in Scheduler.intervals, or 0
	name           string
	task           *asynq.Task
	opts           []asynq.Option
	dueTimes       *once.Diary  // iterator over the planned times, which yields each when it is due
	claimer        *once.Claims // claims those times in the cluster
	pendingWakeups atomic.Int64 // unhandled signals that a time may be due; one goroutine handles them together
}

// NewScheduler returns a scheduler that enqueues in the Redis of r. Call Shutdown
// before you close the node, so that another replica leads at once.
func NewScheduler(node *quorumlock.Node, r asynq.RedisConnOpt, o Options) *Scheduler {
	if o.Leader == "" {
		o.Leader = "asynq/scheduler"
	}
	return newScheduler(node, r, o, func(onElected func()) *once.Leader { return once.Lead(node, o.Leader, onElected) })
}

func newScheduler(claimStore once.Register, r asynq.RedisConnOpt, o Options, lead func(onElected func()) *once.Leader) *Scheduler {
	if o.Clock == nil {
		o.Clock = time.Now
	}
	if o.Scheduler.Location == nil {
		o.Scheduler.Location = time.UTC
	}
	if o.Patience <= 0 {
		o.Patience = DefaultPatience
	}
	if o.CatchUp <= 0 {
		o.CatchUp = DefaultCatchUp
	}
	s := &Scheduler{claimStore: claimStore, opts: o, campaign: lead, redis: newIdempotentRedis(r, o.Patience), entries: make(map[*asynq.Task]*entry)}
	s.intervals = cron.New()
	s.client = asynq.NewClientFromRedisClient(s.redis)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	// The user's callbacks are omitted, since asynq would call them for the placeholders.
	s.asynq = asynq.NewScheduler(r, &asynq.SchedulerOpts{
		HeartbeatInterval: o.Scheduler.HeartbeatInterval, Logger: o.Scheduler.Logger,
		LogLevel: o.Scheduler.LogLevel, Location: o.Scheduler.Location,
		PreEnqueueFunc: func(placeholder *asynq.Task, _ []asynq.Option) { s.onDue(placeholder) },
	})
	return s
}

// TaskID returns the ID of the task for a planned time.
func TaskID(name string, planned time.Time) string {
	return fmt.Sprintf("%s@%s", name, planned.UTC().Format(time.RFC3339Nano))
}

// blankTaskID returns the option that makes a task a placeholder: asynq schedules it, but refuses to enqueue it.
func blankTaskID() asynq.Option { return asynq.TaskID(" ") }

// Register registers a task to be enqueued at the times of a cronspec, like asynq's
// Register. The name identifies the job in the cluster, and must not be used for
// anything else. An asynq.TaskID among the options has no effect: see TaskID.
//
// Register refuses a cronspec that depends on time.Local and would plan other times in UTC.
func (s *Scheduler) Register(name, cronspec string, task *asynq.Task, opts ...asynq.Option) (entryID string, err error) {
	if task == nil {
		return "", errors.New("asynqlock: nil task")
	}
	times, err := parseSchedule(cronspec)
	if err != nil {
		return "", err
	}
	if once.DependsOnProcessZone(times, s.opts.Scheduler.Location, s.now()) {
		return "", fmt.Errorf("asynqlock: task %s: the schedule depends on the time zone of this process, so a process in another zone would repeat each task. "+
			"Set Options.Scheduler.Location to a zone from time.LoadLocation, and not to time.Local", once.Quote(name))
	}
	e := &entry{name: name, task: task, opts: opts, claimer: once.NewClaims(s.claimStore, name, s.opts.Patience),
		dueTimes: once.NewDiary(times, s.now(), s.opts.CatchUp)}
	e.claimer.Lateness = max(s.opts.Patience, s.opts.CatchUp) // the next leader may still enqueue the task
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, other := range s.entries {
		if other.name == name {
			return "", fmt.Errorf("%w: %s", ErrSameName, once.Quote(name))
		}
	}
	placeholder := asynq.NewTask(task.Type(), task.Payload())
	if e.id, err = s.asynq.Register(cronspec, placeholder, blankTaskID()); err != nil {
		return "", err
	}
	if every, ok := times.(once.Every); ok {
		e.intervalID = s.intervals.Schedule(every.On(s.opts.Clock), cron.FuncJob(func() { s.onDue(placeholder) }))
	}
	s.entries[placeholder] = e
	return e.id, nil
}

// parseSchedule parses a cronspec as asynq does, but aligns "@every" to multiples of the interval since 1970.
func parseSchedule(cronspec string) (once.Schedule, error) {
	schedule, err := cron.ParseStandard(cronspec)
	if err != nil {
		return nil, err
	}
	if every, ok := schedule.(cron.ConstantDelaySchedule); ok {
		return once.Every(every.Delay), nil
	}
	return schedule, nil
}

// Unregister removes a task from this replica's scheduler, like asynq's Unregister.
func (s *Scheduler) Unregister(entryID string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for placeholder, e := range s.entries {
		if e.id == entryID {
			s.intervals.Remove(e.intervalID)
			delete(s.entries, placeholder)
		}
	}
	return s.asynq.Unregister(entryID)
}

// Start starts the scheduler and its campaign for leadership. Call it once.
func (s *Scheduler) Start() error {
	if err := s.asynq.Start(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.intervals.Start()
	s.leader = s.campaign(s.catchUp)
	return nil
}

// Shutdown stops the scheduler and gives up the leadership. It abandons tasks that
// are being enqueued.
func (s *Scheduler) Shutdown() error {
	s.cancel()
	s.asynq.Shutdown()
	<-s.intervals.Stop().Done()
	s.mu.Lock()
	leader := s.leader
	s.mu.Unlock()
	if leader != nil {
		leader.Stop()
	}
	return s.redis.Close()
}

func (s *Scheduler) now() time.Time { return s.opts.Clock().In(s.opts.Scheduler.Location) }
