package redistier

import (
	"context"
	"strings"

	"github.com/redis/rueidis"
)

// subscribed records a subscription, or its refusal, and has all who wait ask again.
func (s *shard) subscribed(refusal error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refusal = refusal
	s.settle()
	for _, h := range s.waiting {
		h.wakeUp()
	}
}

// isRefusal tells a denied or disabled command from a broken connection or a busy server.
func isRefusal(err error) bool {
	reply, ok := rueidis.IsRedisErr(err)
	return ok && (strings.HasPrefix(reply.Error(), "NOPERM") || strings.Contains(reply.Error(), "unknown command"))
}

// canWait returns why a waiter would not hear of its grant. It waits for the first attempt to subscribe, before
// which a release would pass over the waiter. Shutdown ends that attempt.
func (s *shard) canWait(ctx context.Context) error {
	select {
	case <-s.settled:
	case <-ctx.Done():
		return s.failed(ctx.Err())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.refusal != nil {
		return s.failed(s.refusal)
	}
	return nil
}
