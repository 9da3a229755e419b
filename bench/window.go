package main

import (
	"context"
	"sync/atomic"
	"time"
)

// stallLimit is how long a turn waits for a system that has no leader or completes nothing.
const stallLimit = 30 * time.Second

// A window is the measured part of a turn. It stays open until it has a sample, so a stall shows as a low rate
// instead of a failed turn.
type window struct{ hasSample atomic.Bool }

func (w *window) markSampled() {
	if !w.hasSample.Load() { // a store on every call would make the callers contend for the cache line
		w.hasSample.Store(true)
	}
}

func (w *window) wait(ctx context.Context, atLeast time.Duration) {
	wait(ctx, atLeast)
	waitUntil(ctx, w.hasSample.Load)
}

// waitUntil polls a condition for up to stallLimit, and reports whether it came true.
func waitUntil(ctx context.Context, condition func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, stallLimit)
	defer cancel()
	for !condition() {
		if ctx.Err() != nil {
			return false
		}
		wait(ctx, poll)
	}
	return true
}
