package once

import (
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/jobs/cron"
)

// A Schedule yields the planned times of a job. Next returns the first one after t, or the zero time if there is none.
// It must give every replica the same times.
type Schedule interface {
	Next(t time.Time) time.Time
}

// Every is the schedule of all multiples of an interval since 1970. It replaces the interval schedules of cron
// libraries, which count from their own start and so differ between replicas.
type Every time.Duration

// Next returns the first multiple after t.
func (e Every) Next(t time.Time) time.Time { return cron.Every(e).Next(t) }

// OnClock is Every for a scheduler that reads only the real clock.
type OnClock struct {
	Delay time.Duration // named as in cron.ConstantDelaySchedule, since users can encode a cron.Entry
	clock func() time.Time
}

// On returns the real times at which clock shows the multiples. A nil clock is the real one.
func (e Every) On(clock func() time.Time) OnClock { return OnClock{time.Duration(e), clock} }

// Next returns the first such time after t.
func (s OnClock) Next(t time.Time) time.Time {
	if s.clock == nil {
		return Every(s.Delay).Next(t)
	}
	shown := s.clock().Round(0)
	lead := time.Until(shown)
	// A clock that stands at a multiple would otherwise be about to reach it, again and again.
	return Every(s.Delay).Next(t.Add(max(lead, shown.Sub(t)))).Add(-lead)
}

// DependsOnProcessZone reports whether a process in another time zone could plan other times than this one. zone is the
// one in which the scheduler asks s. Only time.Local differs between processes that run the same program.
func DependsOnProcessZone(s Schedule, zone *time.Location, now time.Time) bool {
	return zone == time.Local && cron.DependsOnLocalZone(s, now)
}

// Floor returns the last multiple of d since 1970 that is not after t.
func Floor(t time.Time, d time.Duration) time.Time { return Every(d).Next(t).Add(-d) }

// A Diary is an iterator over a schedule: it returns each planned time once, when the time is due. The times come from
// the schedule, and the clock only decides which have passed, so replicas with skewed clocks get the same times. It is
// safe for concurrent use.
type Diary struct {
	schedule Schedule
	maxAge   time.Duration

	mu   sync.Mutex
	last time.Time // all times up to this one were returned, were skipped, or precede the start
}

// NewDiary returns a Diary of the planned times after start. Due skips times that are more than maxAge in the past,
// except for the latest due time.
func NewDiary(s Schedule, start time.Time, maxAge time.Duration) *Diary {
	return &Diary{schedule: s, maxAge: maxAge, last: start}
}

// Due returns the planned times that have become due since the previous call. There are several if the caller is late.
func (d *Diary) Due(now time.Time) (due []time.Time) {
	due, _ = d.Advance(now)
	return due
}

// Advance is like Due. If it skips times, passed is the schedule from the first of them, for Claims.ClaimAfter.
func (d *Diary) Advance(now time.Time) (due []time.Time, passed Schedule) {
	d.mu.Lock()
	defer d.mu.Unlock()
	isDue := func(t time.Time) bool { return !t.IsZero() && !t.After(now) }
	t := d.schedule.Next(d.last)
	if !isDue(t) {
		return nil, nil
	}
	// Skip to the first due time after the cutoff or, if there is none, to the latest due time.
	if cutoff := now.Add(-d.maxAge); !t.After(cutoff) {
		passed = remainder{d, t}
		if r := d.schedule.Next(cutoff); isDue(r) {
			t = r
		} else {
			for n := d.schedule.Next(t); isDue(n); n = d.schedule.Next(t) {
				t = n
			}
		}
	}
	for ; isDue(t); t = d.schedule.Next(t) {
		due = append(due, t)
		d.last = t
	}
	return due, passed
}

// A remainder is the part of a Diary's schedule that begins with first.
type remainder struct {
	diary *Diary
	first time.Time
}

func (r remainder) Next(t time.Time) time.Time {
	if t.Before(r.first) {
		return r.first
	}
	r.diary.mu.Lock()
	defer r.diary.mu.Unlock()
	return r.diary.schedule.Next(t.In(r.first.Location())) // a cronspec without a zone uses that of t
}
