package cron

import "time"

// movedRun returns the run that a changed schedule has moved into the past, or 0. The record has only the last run of the
// earlier schedule. See docs/design/elections-and-jobs.md, "A changed schedule".
func (p *Planner) movedRun(r *Record) int64 {
	s, last := p.Schedule, r.last()
	if last == 0 || s.plans(last) { // nothing shows that a time was moved, and not added
		return 0
	}
	run := s.Next(last)
	isOnlyPassedTime := run != 0 && run == s.latest(last, p.Start)
	// Before the registration, an earlier cluster may have made this run.
	if !isOnlyPassedTime || run <= r.Registration.Since || s.standsFor(last, run) {
		return 0
	}
	return run
}

// standsFor reports whether a run of another schedule has done the work of next, this schedule's first time after that
// run. Otherwise it has done the work of the time before next.
func (s *Schedule) standsFor(run, next int64) bool {
	previous := s.latest(run-lookback, run)
	if previous == 0 {
		return true
	}
	if next-run <= (next-previous)/4 { // a move from 23:00 to 01:00 is a short delay, although it changes the day
		return true
	}
	if zone := calendarZone(s.source, run); zone != nil {
		periodOf := func(t int64) [2]int { return calendarPeriod(Time(t).In(zone), next-previous) }
		if withPrevious, withNext := periodOf(run) == periodOf(previous), periodOf(run) == periodOf(next); withPrevious != withNext {
			return withNext
		}
	}
	return next-run <= run-previous
}

// calendarPeriod identifies the year, month, week, day or hour of t: the longest that fits between two runs. It returns
// zero if none fits.
func calendarPeriod(t time.Time, interval int64) [2]int {
	const hour = day / 24
	switch withDaylightSaving := interval + hour; {
	case withDaylightSaving >= 365*day:
		return [2]int{t.Year()}
	case withDaylightSaving >= 28*day:
		return [2]int{t.Year(), int(t.Month())}
	case withDaylightSaving >= 7*day:
		year, week := t.ISOWeek()
		return [2]int{year, week}
	case withDaylightSaving >= day:
		return [2]int{t.Year(), t.YearDay()}
	case interval >= hour:
		return [2]int{t.YearDay(), t.Hour()}
	}
	return [2]int{}
}
