package election

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	internalnode "github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/spread"
)

const (
	// minListTimeout is the least time that a call of the keys function gets.
	minListTimeout = 10 * time.Second
	// warnOfListAfter is how long a call may run before the list counts as failing.
	warnOfListAfter = 10 * time.Second
	// maxListRetryDelay bounds the wait after a failed call. A long interval must not leave a new process without keys.
	maxListRetryDelay = 10 * time.Second
	// abandonListAfter is how long a stopping spread waits for a call that ignores its context.
	abandonListAfter = time.Second
)

// A keyLister calls the keys function of a spread, and keeps the last list that it has accepted.
type keyLister struct {
	*spreadCall
	keys func(context.Context) ([]string, error)
	list atomic.Pointer[spread.List]

	accepted []string // as the function returned it
	// timeout bounds a call, since a call on a dead connection may never end. It is twice the length of the last call that
	// succeeded or timed out, so that a slow function still succeeds.
	timeout        time.Duration
	failureWarning standingWarning
	badKeysWarning standingWarning
}

// current returns the list, or nil before the first success.
func (k *keyLister) current() *spread.List { return k.list.Load() }

func (k *keyLister) interval() time.Duration {
	if k.listInterval == nil {
		return defaultListInterval
	}
	return *k.listInterval
}

// run keeps the list up to date until ctx ends.
func (k *keyLister) run(ctx context.Context) {
	defer k.failureWarning.clear()
	defer k.badKeysWarning.clear()
	k.timeout = minListTimeout
	for {
		keys, err := k.call(ctx)
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			err = k.accept(keys)
		}
		k.report(err)
		wait := time.Until(time.Now().Truncate(k.interval()).Add(k.interval()))
		if err != nil {
			wait = min(wait, maxListRetryDelay)
		}
		if sleep(ctx, wait) != nil {
			return
		}
	}
}

// call calls the function once. Calls never overlap, so it waits for a function that ignores its context until ctx ends.
func (k *keyLister) call(ctx context.Context) ([]string, error) {
	callCtx, cancel := context.WithTimeout(ctx, k.timeout)
	defer cancel()
	start := time.Now()
	var keys []string
	err := errGoexit // unless the function returns or panics
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		err = recovering(func() (err error) {
			keys, err = k.keys(callCtx)
			return err
		})
	}()
	slow := time.After(warnOfListAfter)
	for {
		select {
		case <-returned:
			if err == nil || callCtx.Err() != nil {
				k.timeout = max(2*time.Since(start), minListTimeout)
			}
			return keys, err
		case <-slow:
			k.report(fmt.Errorf("no answer within %v", warnOfListAfter))
		case <-ctx.Done():
			select {
			case <-returned:
			case <-lifetimeOf(k.node).Done():
			case <-time.After(abandonListAfter):
				k.log.Warn("the function that lists the keys ignores its context, and is left running")
			}
			return nil, ctx.Err()
		}
	}
}

// accept makes keys the current list, unless there are too many.
func (k *keyLister) accept(keys []string) error {
	if k.current() != nil && slices.Equal(keys, k.accepted) {
		return nil
	}
	list, problem := spread.NewList(k.prefix, keys)
	if list == nil {
		return problem
	}
	k.badKeysWarning.set(k.spreadCall, "the list has invalid or repeated keys", problem)
	if list.Len() == 0 && k.current().Len() > 0 {
		k.log.Warn("the list has become empty, so all keys stop. If a query has failed, return its error instead")
	}
	k.accepted = slices.Clone(keys) // the function may reuse its slice
	k.list.Store(list)
	k.wake()
	return nil
}

// report shows why the list cannot be read, or that it can if err is nil.
func (k *keyLister) report(err error) {
	k.updateStats(func(s *quorumlock.SpreadStats) { s.ListFailing = err != nil })
	problem := "cannot list the keys, so the last list stays in force"
	if k.current() == nil {
		problem = "cannot list the keys, so this process runs none"
	}
	k.failureWarning.set(k.spreadCall, problem, err)
}

// A standingWarning is a warning in the node's Status that is also logged, but only when it changes.
type standingWarning struct {
	text   string
	remove func()
}

// set replaces the warning, or removes it if err is nil.
func (w *standingWarning) set(call *spreadCall, problem string, err error) {
	if err == nil {
		w.clear()
		return
	}
	text := fmt.Sprintf("spread %s: %s: %s", check.Quote(call.prefix), problem, internalnode.ShortErrorText(err))
	if text == w.text {
		return
	}
	w.clear()
	withStack(call.log, err).Warn(problem, "err", err)
	w.text = text
	w.remove = impl(call.node).AddWarning(text)
}

func (w *standingWarning) clear() {
	if w.remove != nil {
		w.remove()
	}
	*w = standingWarning{}
}
