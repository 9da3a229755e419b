package raft

import (
	"cmp"
	"sync/atomic"
	"time"
)

const defaultMaxFactor = 8

// A Timeout is an adaptive time limit for each attempt at one kind of request. It doubles each time it expires, so a
// request that always takes longer than expected still succeeds, and it halves after a fast success. The zero value is
// ready, and safe for concurrent use.
type Timeout struct {
	// MaxFactor bounds the timeout at this multiple of its base. It is a power of two, and zero means eight.
	MaxFactor int

	doublings atomic.Int32
}

// An Attempt is one use of a Timeout. Its outcome counts only if the Timeout still has the value that the attempt began
// with, so concurrent attempts that expire double it once.
type Attempt struct {
	// TimeLimit is how long the attempt may take. A caller that is starved of CPU may allow extra time on top of it.
	TimeLimit time.Duration

	timeout   *Timeout
	doublings int32
}

// Begin starts an attempt. base is its limit if the timeout has not grown.
func (t *Timeout) Begin(base time.Duration) Attempt {
	n := t.doublings.Load()
	return Attempt{TimeLimit: base << n, timeout: t, doublings: n}
}

// Shrink halves the timeout, down to its base.
func (t *Timeout) Shrink() { t.Begin(0).shrink() }

// End records the outcome. A success within the first quarter of TimeLimit halves the timeout. A failure in the last
// quarter counts as an expiry, because the Raft library rounds deadlines to its ticks. An earlier failure, such as a
// refused connection, says nothing about the limit.
func (a Attempt) End(took time.Duration, succeeded bool) {
	switch {
	case !succeeded && took >= a.TimeLimit-a.TimeLimit/4:
		a.RecordTimeout()
	case succeeded && took < a.TimeLimit/4:
		a.shrink()
	}
}

// RecordTimeout records that the attempt ran out of time, which doubles the limit for later attempts.
func (a Attempt) RecordTimeout() {
	if 1<<a.doublings < cmp.Or(a.timeout.MaxFactor, defaultMaxFactor) {
		a.timeout.doublings.CompareAndSwap(a.doublings, a.doublings+1)
	}
}

func (a Attempt) shrink() {
	if a.doublings > 0 {
		a.timeout.doublings.CompareAndSwap(a.doublings, a.doublings-1)
	}
}
