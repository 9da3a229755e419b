package redistier

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/holdctx"
)

// Shutdown releases all locks and cancels all waiting calls. Later calls fail with quorumlock.ErrClosed.
//
// Work that still runs keeps its lock, as in quorumlock.Node.Shutdown. Shutdown cancels the context of a function of Do,
// and frees the lock when the function has returned. It waits for half of the time until ctx's deadline, or for the TTL if
// there is no deadline. After that it leaves the lock to expire, and returns an error.
func (l *Locker) Shutdown(ctx context.Context) error {
	l.cancel()
	limit := l.shards[0].TTL
	if deadline, ok := ctx.Deadline(); ok {
		limit = time.Until(deadline) / 2
	}
	ofCaller := slices.DeleteFunc(slices.Collect(holdctx.Holds(ctx)), func(h holdctx.Hold) bool { return !holdctx.EndsWith(ctx, h) })
	// ctx may be the context of a hold, which this call cancels with the cause ErrClosed. Ignore that cancellation.
	return holdctx.IgnoreCause(ctx, quorumlock.ErrClosed, func(ctx context.Context) error {
		return concurrently(l.shards, func(s *shard) error { return s.close(ctx, limit, ofCaller) })
	})
}

// concurrently calls f for all items at once, and joins the errors.
func concurrently[T any](items []T, f func(T) error) error {
	errs := make([]error, len(items))
	var calls sync.WaitGroup
	for i, item := range items {
		calls.Go(func() { errs[i] = f(item) })
	}
	calls.Wait()
	return errors.Join(errs...)
}

// close releases the idle locks at once, and each of the others when its holder has finished within timeForWork.
func (s *shard) close(ctx context.Context, timeForWork time.Duration, ofCaller []holdctx.Hold) error {
	idle, inUse := s.endHolds(ofCaller)
	defer s.stopRenewals()
	working, cancel := context.WithTimeout(ctx, timeForWork)
	defer cancel()
	idleErr := s.releaseAll(ctx, idle)
	return errors.Join(idleErr, concurrently(slices.Collect(maps.Keys(inUse)), func(h *hold) error {
		select {
		case <-inUse[h]:
		case <-working.Done():
		}
		if h.isKept() {
			return fmt.Errorf("redistier: lock %q is left to expire, because its holder has neither returned nor released it: %w", h.name, working.Err())
		}
		_, err := h.sendRelease(ctx)
		return err
	}))
}

// endHolds closes the shard, and ends its holds in this process. The holds ofCaller count as idle, since Shutdown would
// wait for itself.
func (s *shard) endHolds(ofCaller []holdctx.Hold) (idle []*hold, inUse map[*hold]chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for h := range s.holds {
		h.endLocallyLocked(h.lostError(quorumlock.ErrClosed))
		if h.contexts > 0 && !slices.Contains(ofCaller, holdctx.Hold(h)) {
			s.kept[h] = make(chan struct{})
		} else {
			idle = append(idle, h)
		}
	}
	return idle, maps.Clone(s.kept)
}

// releaseAll stops the notifications of grants, and releases the locks in one pipeline.
func (s *shard) releaseAll(ctx context.Context, holds []*hold) error {
	calls := make([]rueidis.LuaExec, len(holds))
	for i, h := range holds {
		calls[i] = rueidis.LuaExec{Keys: s.keys(h.name), Args: h.args()}
	}
	var errs []error
	if err := s.client.Do(ctx, s.client.B().Unsubscribe().Channel(s.channel).Build()).Error(); !isDenied(err) {
		errs = append(errs, err)
	}
	if len(calls) > 0 {
		for _, reply := range releaseScript.ExecMulti(ctx, s.client, calls...) {
			errs = append(errs, reply.Error())
		}
	}
	if err := errors.Join(errs...); err != nil {
		return s.unavailableError(err)
	}
	return nil
}

// countContexts changes the number of the hold's contexts. The hold is in use while it has any.
func (h *hold) countContexts(change int) {
	h.shard.mu.Lock()
	defer h.shard.mu.Unlock()
	if h.contexts += change; h.contexts == 0 {
		h.endUseLocked()
	}
}

// endUse tells Shutdown that the holder has finished.
func (h *hold) endUse() {
	h.shard.mu.Lock()
	defer h.shard.mu.Unlock()
	h.endUseLocked()
}

func (h *hold) endUseLocked() {
	if finished, isKept := h.shard.kept[h]; isKept {
		delete(h.shard.kept, h)
		close(finished)
	}
}

func (h *hold) isKept() bool {
	h.shard.mu.Lock()
	defer h.shard.mu.Unlock()
	return h.shard.kept[h] != nil
}
