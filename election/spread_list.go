package election

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/routing"
	"github.com/quorumlock/quorumlock/internal/spread"
)

// A listing is the state of a member's list of keys.
type listing struct {
	list        *spread.List // nil before the first success
	requestedAt time.Time
	isFailing   bool // a later call has failed, or hangs
}

// A keyLister calls the keys function of a spread, and keeps the last list that it has accepted.
type keyLister struct {
	*spreadCall
	keys     func(context.Context) ([]string, error)
	listing  atomic.Pointer[listing]
	isWanted chan struct{} // holds a signal if the next call should not wait for the interval

	lastSuccess time.Duration // how long that call took
	accepted    []string      // as the function returned it
	// timeout bounds a call, since a call on a dead connection may never end. It is twice the length of the last call that
	// succeeded or timed out, so that a slow function still succeeds.
	timeout        time.Duration
	failureWarning standingWarning
	badKeysWarning standingWarning
}

func newKeyLister(call *spreadCall, keys func(context.Context) ([]string, error)) *keyLister {
	k := &keyLister{spreadCall: call, keys: keys, isWanted: make(chan struct{}, 1), timeout: spread.MinListTimeout}
	k.listing.Store(new(listing))
	return k
}

func (k *keyLister) current() listing { return *k.listing.Load() }

// lookUp is the routing.Lister of the spread.
func (k *keyLister) lookUp(key string) routing.Listing {
	switch list := k.current().list; {
	case list == nil:
		return routing.NoList
	case list.Has(key):
		return routing.Listed
	}
	return routing.Unlisted
}

// hurry asks for a call before the interval has passed. It has no effect while calls fail.
func (k *keyLister) hurry() { proc.Signal(k.isWanted) }

func (k *keyLister) interval() time.Duration {
	if k.listInterval == nil {
		return spread.DefaultListInterval
	}
	return *k.listInterval
}

// run keeps the list up to date until ctx ends.
func (k *keyLister) run(ctx context.Context) {
	defer k.failureWarning.clear()
	defer k.badKeysWarning.clear()
	for {
		start := time.Now()
		keys, err := k.call(ctx)
		if ctx.Err() != nil {
			return
		}
		select {
		case <-k.isWanted: // the next plan asks again if this call began too early
		default:
		}
		if err == nil {
			err = k.accept(keys, start)
		}
		k.report(err)
		wait := spread.UntilMultiple(k.interval(), time.Now())
		isWanted := k.isWanted
		if err != nil {
			wait = min(wait, spread.MaxListRetryDelay)
			isWanted = nil
		}
		select {
		case <-time.After(wait):
		case <-isWanted:
		case <-ctx.Done():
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
	patience := max(spread.WarnOfListAfter, 2*k.lastSuccess)
	slow := time.After(patience)
	for {
		select {
		case <-returned:
			if err == nil {
				k.lastSuccess = time.Since(start)
				k.timeout = max(2*k.lastSuccess, spread.MinListTimeout)
			} else if callCtx.Err() != nil {
				k.timeout = max(k.timeout, min(2*k.timeout, spread.MaxListTimeout))
			}
			return keys, err
		case <-slow:
			k.report(fmt.Errorf("no answer within %v", patience.Round(time.Second)))
		case <-ctx.Done():
			select {
			case <-returned:
			case <-lifetimeOf(k.node).Done():
			case <-time.After(spread.AbandonListAfter):
				k.log.Warn("the function that lists the keys ignores its context, and is left running")
			}
			return nil, ctx.Err()
		}
	}
}

// accept makes keys the current list, unless there are too many.
func (k *keyLister) accept(keys []string, requestedAt time.Time) error {
	list := k.current().list
	if former := list; former == nil || !slices.Equal(keys, k.accepted) {
		var problem error
		if list, problem = spread.NewList(k.prefix, keys); list == nil {
			return problem
		}
		k.badKeysWarning.set(k.spreadCall, "the list has invalid or repeated keys", problem)
		if list.Len() == 0 && former.Len() > 0 {
			k.log.Warn("the list has become empty, so all keys stop. If a query has failed, return its error instead")
		}
		k.accepted = slices.Clone(keys) // the function may reuse its slice
	}
	k.listing.Store(&listing{list: list, requestedAt: requestedAt})
	return nil
}

// report shows why the list cannot be read, or that it can if err is nil.
func (k *keyLister) report(err error) {
	current := k.current()
	current.isFailing = err != nil
	k.listing.Store(&current)
	k.wake()
	k.updateStats(func(s *quorumlock.SpreadStats) { s.ListFailing = err != nil })
	problem := "cannot list the keys, so the last list stays in force"
	if current.list == nil {
		problem = "cannot list the keys, so this process runs none"
	}
	k.failureWarning.set(k.spreadCall, problem, err)
}
