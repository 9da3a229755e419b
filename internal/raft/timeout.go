package raft

import (
	"sync/atomic"
	"time"
)

// maxDoublings bounds a Timeout at eight times its base.
const maxDoublings = 3

// A Timeout bounds the attempts of one kind of request. It doubles each time it expires, so a request that always takes longer than
// expected still succeeds, and it halves after a fast success. The zero value is ready, and safe for concurrent use.
type Timeout struct{ doublings atomic.Int32 }

// Next returns the limit for the next attempt.
func (t *Timeout) Next(base time.Duration) time.Duration { return base << t.doublings.Load() }

// Observe records an attempt that had this limit. An early failure, such as a refusal, says nothing about the limit. One in the last
// quarter counts as an expiry, because the engine measures time in ticks.
func (t *Timeout) Observe(limit, took time.Duration, succeeded bool) {
	switch n := t.doublings.Load(); {
	case !succeeded && took >= limit-limit/4 && n < maxDoublings:
		t.doublings.CompareAndSwap(n, n+1)
	case succeeded && took < limit/4 && n > 0:
		t.doublings.CompareAndSwap(n, n-1)
	}
}
