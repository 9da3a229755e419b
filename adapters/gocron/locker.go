package gocronlock

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/jonboulle/clockwork"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/adapters/internal/once"
)

var (
	// ErrTaken means that another replica has claimed the run (reserved it for itself in the cluster), or that a
	// singleton job, whose runs must not overlap, is still running.
	ErrTaken = errors.New("gocronlock: another replica runs it")
	// ErrNotPlanned means that no run is planned for this time.
	ErrNotPlanned = errors.New("gocronlock: no run is planned for now")
)

const (
	// maxEarly is how far before its planned time a timer may fire and still count as that run. A timer appears early
	// if the clock was set back after it was started.
	maxEarly = 5 * time.Second
	// earlyRatio is how many times closer the next planned time must be than the previous one for a run to count as
	// early rather than late.
	earlyRatio = 10
	// initialLookahead is how many planned times are fetched from gocron at first.
	initialLookahead = 4
	// maxLookahead bounds the planned times fetched after a clock jump. Beyond it the run is skipped, and gocron
	// reschedules the job.
	maxLookahead = 1 << 20
)

// A locker is a scheduler's gocron.Locker. It lets a run proceed only on the replica that claims the run's planned time
// in the cluster.
type locker struct {
	claimStore   once.Register    // the cluster's record of claimed runs; the same as node, or a fake in tests
	node         *quorumlock.Node // for the locks of singleton jobs
	clock        clockwork.Clock
	claimTimeout time.Duration // bounds the wait for the cluster's response to a claim
	elector      *Elector      // if not nil, only the replica that it elects claims runs
	onError      func(job string, err error)

	mu      sync.Mutex
	jobs    map[string]*jobState   // by name
	adding  map[chan struct{}]bool // see beginAdd
	running bool
	started time.Time // when the scheduler was last started
}

// A jobState holds the locker's state for one job.
type jobState struct {
	job      job
	interval time.Duration // for a gocron.DurationJob or "@every"; otherwise 0
	oneTimes timeList      // the times of a gocron.OneTimeJob; otherwise nil
	claimer  *once.Claims  // claims the job's runs
	follower *jobState     // finds the planned times while this replica does not lead, so that they do not count as attempted

	zone           *time.Location  // of the scheduler
	hasOwnName     bool            // gocron.WithName, among the job's own options
	isUnclaimed    bool            // the job has turned this locker off, or has one of its own
	hasOwnStart    bool            // gocron.WithStartAt
	fromCompletion bool            // gocron.WithIntervalFromCompletion
	overlapPolicy  overlapPolicy   // what happens to a run while another is in progress
	singleton      *once.Singleton // the cluster lock that keeps runs from overlapping

	mu             sync.Mutex
	lastAttempted  time.Time   // the last planned time that this replica tried to claim
	attemptedEarly bool        // whether that time was still in the future
	lastPlan       []time.Time // gocron's list at that attempt; it drops the times that pass during a claim
}

// job is the subset of gocron.Job that the locker uses.
type job interface {
	ID() uuid.UUID
	NextRuns(count int) ([]time.Time, error)
}

// Lock claims the run that is due. gocron calls it to decide whether to run a job. A claim is permanent, so Unlock on
// the result does nothing unless the job is a singleton.
func (l *locker) Lock(ctx context.Context, name string) (gocron.Lock, error) {
	lock, err := l.lock(ctx, name)
	if err == nil {
		return lock, nil
	}
	if !errors.Is(err, ErrTaken) && !errors.Is(err, once.ErrNotLeading) {
		l.report(name, err)
	}
	return nil, err
}

func (l *locker) report(name string, err error) {
	if l.onError != nil {
		l.onError(name, err)
	}
}

// reportPanic is the default listener for a job's panic. gocron recovers only if a job has such a listener. Otherwise
// each run would kill another replica.
func (l *locker) reportPanic(_ uuid.UUID, name string, value any) {
	once.ReportFailure(l.node, name, fmt.Errorf("panic: %v\n%s", value, debug.Stack()))
}

func (l *locker) lock(ctx context.Context, name string) (gocron.Lock, error) {
	if l.elector != nil {
		if err := l.elector.IsLeader(ctx); err != nil {
			l.expectRun(ctx, name)
			return nil, err
		}
	}
	if err := l.awaitAdds(ctx); err != nil {
		return nil, fmt.Errorf("%s: %w", once.Quote(name), err)
	}
	l.mu.Lock()
	js, started := l.jobs[name], l.started
	l.mu.Unlock()
	if js == nil {
		return nil, fmt.Errorf("%w: %s", ErrNotPlanned, once.Quote(name))
	}
	planned, passed, err := js.dueTime(l.clock.Now(), started)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", once.Quote(name), err)
	}
	won, err := js.claimer.ClaimAfter(ctx, planned, passed, func(err error) { l.report(name, err) })
	if err != nil {
		return nil, err
	}
	if !won {
		return nil, fmt.Errorf("%w: %q", ErrTaken, name)
	}
	lock, err := js.beginRun(ctx, name)
	if once.IsRefusal(err) {
		js.claimer.Abandon(planned, err)
	}
	return lock, err
}

// expectRun has the due run reported if nobody claims it. A replica that does not lead cannot tell whether any replica does.
func (l *locker) expectRun(ctx context.Context, name string) {
	l.mu.Lock()
	js, started := l.jobs[name], l.started
	l.mu.Unlock()
	if js == nil || js.displacesRuns() {
		return
	}
	if planned, _, err := js.follower.dueTime(l.clock.Now(), started); err == nil {
		js.claimer.Expect(ctx, planned)
	}
}

// setRunning records that the scheduler starts or stops. Like gocron, it ignores a second start.
func (l *locker) setRunning(running bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if running && !l.running {
		l.started = l.clock.Now()
	}
	l.running = running
}

// dueTime returns the planned time of the run that gocron is starting: the latest time that is due, unless it was
// already attempted or precedes the scheduler's start. gocron's list may begin with older times, since it keeps those
// that it skipped while it was stopped or because of a concurrency limit. dueTime also returns the result of passedOver.
func (js *jobState) dueTime(now, started time.Time) (time.Time, timeList, error) {
	js.mu.Lock()
	defer js.mu.Unlock()
	times, err := js.plannedTimes(now)
	if err != nil {
		return time.Time{}, nil, err
	}
	var latestDue, next time.Time
	for _, t := range times {
		switch {
		case !t.After(js.lastAttempted), t.Before(started):
		case t.After(now):
			if next.IsZero() || t.Before(next) {
				next = t
			}
		case t.After(latestDue):
			latestDue = t
		}
	}
	// This call may be early or late. It is an early firing for the next planned time if the clock was set back. Or it
	// is a late firing for the previous planned time. So choose next only if it is much closer to now than previous.
	//
	// Normally previous is the latest due time. But the last call may have been judged early, and have taken a time
	// that was still in the future (attemptedEarly). This call may be the real firing for that time, so that time
	// serves as previous if no time is due.
	t, previous := latestDue, latestDue
	if previous.IsZero() && js.attemptedEarly {
		previous = js.lastAttempted
	}
	if wait := next.Sub(now); !next.IsZero() && wait <= maxEarly && wait < now.Sub(previous)/earlyRatio {
		t = next
	}
	if t.IsZero() {
		return time.Time{}, nil, ErrNotPlanned
	}
	passed := js.passedOver(times, started, t)
	js.lastAttempted, js.attemptedEarly, js.lastPlan = t, t.After(now), slices.Clone(times)
	if shared := js.sharedTime(t); !shared.IsZero() {
		return shared, passed, nil
	}
	return time.Time{}, nil, ErrNotPlanned
}

// sharedTime turns a time of gocron's list into the one that all replicas claim, or into zero if there is none. If a first
// run starts immediately or late (gocron.WithStartAtGrace), the list has the moment of that start, which no other replica has.
func (js *jobState) sharedTime(t time.Time) time.Time {
	switch {
	case js.interval > 0:
		return once.Floor(t, js.interval)
	case js.oneTimes != nil:
		return js.oneTimes.latest(t)
	case t.Nanosecond() != 0: // calendar schedules plan whole seconds
		return time.Time{}
	}
	return t
}

// displacesRuns reports whether the user wants a long run to displace the next run.
func (js *jobState) displacesRuns() bool {
	return js.fromCompletion || js.overlapPolicy == overlapSkips
}

// passedOver returns the known planned times between the last attempt and due, as they would have been claimed.
func (js *jobState) passedOver(times []time.Time, started, due time.Time) (passed timeList) {
	if js.displacesRuns() {
		return nil
	}
	for _, t := range slices.Concat(js.lastPlan, times) {
		if t.After(js.lastAttempted) && !t.Before(started) && t.Before(due) {
			if shared := js.sharedTime(t); !shared.IsZero() {
				passed = append(passed, shared)
			}
		}
	}
	slices.SortFunc(passed, time.Time.Compare)
	return passed
}

// A timeList is a once.Schedule of sorted times.
type timeList []time.Time

func (l timeList) Next(t time.Time) time.Time {
	if i := slices.IndexFunc(l, t.Before); i >= 0 {
		return l[i]
	}
	return time.Time{}
}

// latest returns the last time that is not after t, or the zero time.
func (l timeList) latest(t time.Time) time.Time {
	for _, planned := range slices.Backward(l) {
		if !planned.After(t) {
			return planned
		}
	}
	return time.Time{}
}

// plannedTimes returns gocron's planned times for the job, fetching more until they extend past now or the schedule
// ends.
func (js *jobState) plannedTimes(now time.Time) ([]time.Time, error) {
	for count := initialLookahead; count <= maxLookahead; count *= 4 {
		times, err := js.job.NextRuns(count)
		if err != nil || len(times) < count || times[count-1].After(now) || slices.ContainsFunc(times, time.Time.IsZero) {
			return times, err
		}
	}
	return nil, ErrNotPlanned
}

// noopLock is the gocron.Lock of a claimed run that holds no singleton lock.
type noopLock struct{}

func (noopLock) Unlock(context.Context) error { return nil }
