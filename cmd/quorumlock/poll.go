package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"time"
)

// This file serves the commands that watch the cluster for the effect of an action.

// readCurrent fetches the item with a name, and fails rather than return a stale state.
func readCurrent[T any](ctx context.Context, t *tool, path, name string) (item T, err error) {
	err = t.dashboardAPI.get(ctx, path, url.Values{"name": {name}}, &item)
	if t.dashboardAPI.stale.Swap(false) { // no stale data is printed, so suppress the warning
		return item, errors.New("there is no quorum")
	}
	return item, err
}

// pause waits for d, or returns the error of ctx.
func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// checkWait checks the value of a flag -wait.
func checkWait(wait time.Duration) error {
	if wait < 0 {
		return fmt.Errorf("%w: -wait is %v: must not be negative", errUsage, wait)
	}
	return nil
}
