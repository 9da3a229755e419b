package redistier

import (
	"context"
	"strings"

	"github.com/redis/rueidis"
)

// recordSubscribeAndWakeWaiters records the result of an attempt to subscribe, and wakes all waiters to retry. The
// subscription is to the channel on which the shard (one Redis primary) announces grants to this process. err is nil
// unless Redis denied the subscription.
func (s *shard) recordSubscribeAndWakeWaiters(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.subscribeErr = err
	s.markSubscribeAttempted()
	for _, h := range s.waiting {
		h.wakeUp()
	}
}

// isDenied reports whether err means a denied or disabled command, as opposed to a broken connection or a busy server.
func isDenied(err error) bool {
	reply, ok := rueidis.IsRedisErr(err)
	return ok && (strings.HasPrefix(reply.Error(), "NOPERM") || strings.Contains(reply.Error(), "unknown command"))
}

// checkSubscribed returns an error if Redis has denied the subscription, since a waiter would then never be notified of
// its grant. It waits for the first attempt to subscribe, because until then a release would skip the waiter. The wait
// also ends when the Locker shuts down, which aborts that attempt.
func (s *shard) checkSubscribed(ctx context.Context) error {
	select {
	case <-s.subscribeAttempted:
	case <-ctx.Done():
		return s.unavailableError(ctx.Err())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.subscribeErr != nil {
		return s.unavailableError(s.subscribeErr)
	}
	return nil
}
