package gocronlock

import (
	"context"
	"errors"
	"fmt"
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
	// ErrTaken means that another replica has claimed the run, or that a singleton
	// job is still running.
	ErrTaken = errors.New("gocronlock: another replica runs it")
	// ErrNotPlanned means that no run is planned for this time.
	ErrNotPlanned = errors.New("gocronlock: no run is planned for now")
)

const (
	// early is by how much a clock that was set back may fall behind a timer that
	// was started before: the run is then the planned one all the same.
	early = 5 * time.Second
	// nearer is how many times nearer than the last planned time the next one must be
	// for a run to count as early and not as late.
	nearer = 10
	// ahead is how many planned times are looked at first.
	ahead = 4
	// longestList bounds the work after a clock has jumped. The run is then skipped,
	// and gocron plans anew.
	longestList = 1 << 20
)

// A locker is the gocron.Locker of a scheduler.
type locker struct {
	register once.Register
	node     *quorumlock.Node // for the locks of singleton jobs
	clock    clockwork.Clock
	patience time.Duration
	elector  *Elector // or nil
	onError  func(job string, err error)

	mu      sync.Mutex
	jobs    map[string]*plan // by name
	running bool
	started time.Time // when the scheduler last began to run
}

// A plan is what is known of a job.
type plan struct {
	job    job
	every  time.Duration // of a gocron.DurationJob or "@every"; otherwise 0
	once   bool          // a gocron.OneTimeJob
	claims *once.Claims

	overlap   overlap
	singleton *once.Singleton

	mu        sync.Mutex
	asked     time.Time // the last planned time for which a claim was begun
	inAdvance bool      // whether that time had yet to come
}

// A job is what of a gocron.Job is needed.
type job interface {
	ID() uuid.UUID
	NextRuns(count int) ([]time.Time, error)
}

// Lock claims the run that is due. gocron calls it to decide whether to run. A claim
// is permanent, so only the lock of a singleton job has something to unlock.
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

func (l *locker) lock(ctx context.Context, name string) (gocron.Lock, error) {
	if l.elector != nil {
		if err := l.elector.IsLeader(ctx); err != nil {
			return nil, err
		}
	}
	l.mu.Lock()
	p, started := l.jobs[name], l.started
	l.mu.Unlock()
	if p == nil {
		return nil, fmt.Errorf("%w: %q", ErrNotPlanned, name)
	}
	planned, err := p.due(l.clock.Now(), started)
	if err != nil {
		return nil, fmt.Errorf("%q: %w", name, err)
	}
	won, err := p.claims.Claim(ctx, planned)
	if err != nil {
		return nil, err
	}
	if !won {
		return nil, fmt.Errorf("%w: %q", ErrTaken, name)
	}
	lock, err := p.begin(ctx, name)
	if errors.Is(err, quorumlock.ErrDenied) || errors.Is(err, quorumlock.ErrQuota) {
		// A process may be allowed to claim but not to lock. The run is its own by
		// now, so to skip it would stop the job for good, on every replica.
		l.report(name, fmt.Errorf("gocronlock: running without the singleton lock: %w", err))
		return claimed{}, nil
	}
	return lock, err
}

// setRunning notes that the scheduler starts or stops. gocron ignores a second start.
func (l *locker) setRunning(running bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if running && !l.running {
		l.started = l.clock.Now()
	}
	l.running = running
}

// due returns the planned time of the run that gocron asks for: the latest that has
// come, unless it was asked for before or lies before the scheduler's start. gocron's
// list may begin with earlier ones, since it keeps the times that it skipped while it
// was stopped or at a limit.
func (p *plan) due(now, started time.Time) (time.Time, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	times, err := p.timesPast(now)
	if err != nil {
		return time.Time{}, err
	}
	var come, next time.Time
	for _, t := range times {
		switch {
		case !t.After(p.asked), t.Before(started):
		case t.After(now):
			if next.IsZero() || t.Before(next) {
				next = t
			}
		case t.After(come):
			come = t
		}
	}
	// The timer may be early by the clock. But the run may also be a late one, or the
	// timer of a time that was taken in advance, so the next time must be far nearer.
	t, last := come, come
	if last.IsZero() && p.inAdvance {
		last = p.asked
	}
	if wait := next.Sub(now); !next.IsZero() && wait <= early && wait < now.Sub(last)/nearer {
		t = next
	}
	if t.IsZero() {
		return time.Time{}, ErrNotPlanned
	}
	p.asked, p.inAdvance = t, t.After(now)
	switch {
	case p.every > 0:
		return once.Floor(t, p.every), nil
	case p.once || t.Nanosecond() == 0:
		return t, nil
	}
	return time.Time{}, ErrNotPlanned
}

// timesPast returns gocron's list for the job, continued until it passes now or the
// schedule ends.
func (p *plan) timesPast(now time.Time) ([]time.Time, error) {
	for count := ahead; count <= longestList; count *= 4 {
		times, err := p.job.NextRuns(count)
		if err != nil || len(times) < count || times[count-1].After(now) || slices.ContainsFunc(times, time.Time.IsZero) {
			return times, err
		}
	}
	return nil, ErrNotPlanned
}

type claimed struct{}

func (claimed) Unlock(context.Context) error { return nil }
