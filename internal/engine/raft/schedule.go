package raft

import (
	"sync/atomic"
	"time"
)

// A Schedule coalesces the periodic timers of a node, since waking an idle process costs more than most of its polls.
// The zero value is ready, and safe for concurrent use. A nil Schedule leaves all periods as they are.
type Schedule struct{ origin atomic.Pointer[time.Time] }

// A ScheduledHost is a Host that has periodic timers.
type ScheduledHost interface {
	// Schedule returns the schedule of those timers.
	Schedule() *Schedule
	// Steady returns for how long every group keeps its leader, its voters and its contact, unless changed is closed or
	// the host fails. It returns 0 if it cannot tell.
	Steady() (d time.Duration, changed <-chan struct{})
}

// Restart makes all periods count from now, so that they coincide with tickers that have just started.
func (s *Schedule) Restart() { s.origin.Store(new(time.Now())) }

// Until returns the time until the next multiple of period, which is the same moment for all callers. The result is at
// most period. It is at least a sixteenth of that, so that a caller that wakes early does not spin.
func (s *Schedule) Until(period time.Duration) time.Duration {
	if s == nil || period <= 0 {
		return period
	}
	if s.origin.Load() == nil {
		s.origin.CompareAndSwap(nil, new(time.Now()))
	}
	return max(period-time.Since(*s.origin.Load())%period, period/16)
}
