package session

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// BeforeShutdown makes a clean stop call hook while the sessions are still open, and wait for it. So the holder of a lock
// can write to the log before the next holder reads it. hook must return when its context ends. It is called once for each
// call of Shutdown or Detach, and not by Close.
//
// BeforeShutdown returns ErrClosed if the stop has already begun.
func (m *Manager) BeforeShutdown(hook func(context.Context)) (remove func(), err error) {
	return m.shutdownHooks.add(hook)
}

type shutdownHook func(context.Context)

// shutdownHooks are the functions of BeforeShutdown. The zero value is empty.
type shutdownHooks struct {
	mu       sync.Mutex
	hooks    map[*shutdownHook]struct{}
	hasBegun bool
}

func (s *shutdownHooks) add(hook shutdownHook) (remove func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hasBegun {
		return nil, errs.ErrClosed
	}
	if s.hooks == nil {
		s.hooks = make(map[*shutdownHook]struct{})
	}
	s.hooks[&hook] = struct{}{}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.hooks, &hook)
	}, nil
}

// run calls the hooks concurrently, and waits for them. Their context ends with ctx, or when awaitQuorumLoss returns.
// awaitQuorumLoss may be nil.
func (s *shutdownHooks) run(ctx context.Context, awaitQuorumLoss func(context.Context)) {
	hooks := s.begin()
	if len(hooks) == 0 {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	var watch, calls sync.WaitGroup
	defer watch.Wait()
	defer cancel()
	if awaitQuorumLoss != nil {
		watch.Go(func() {
			awaitQuorumLoss(ctx)
			cancel()
		})
	}
	for _, hook := range hooks {
		calls.Go(func() { (*hook)(ctx) })
	}
	calls.Wait()
}

// begin rejects further hooks, and returns the present ones.
func (s *shutdownHooks) begin() []*shutdownHook {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hasBegun = true
	return slices.Collect(maps.Keys(s.hooks))
}
