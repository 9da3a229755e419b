package quota

import (
	"fmt"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/sessions"
)

// This file exposes internal counters to the tests of other packages. Only tests use it.

// An ExpectedUsage lists, for one session, the names that it has requested, and the subset that it waits for.
type ExpectedUsage struct {
	ID             sessions.ID
	Account        Account
	Names, Waiting []string
}

// RecountForTest returns a description of the first quota that is miscounted or exceeded, or "" if there is none. It
// recomputes the usage from all sessions and compares it with the counters of q.
func RecountForTest(q *Set, all []ExpectedUsage) string {
	if q == nil {
		return ""
	}
	for i := range q.rules {
		r := &q.rules[i]
		var sum usage
		for _, s := range all {
			want := usage{heldOrWaiting: r.countMatching(s.Names), waiting: r.countMatching(s.Waiting)}
			sum.heldOrWaiting, sum.waiting = sum.heldOrWaiting+want.heldOrWaiting, sum.waiting+want.waiting
			if r.PerSession {
				if mismatch := r.describeMismatch(want, s.Account[r.usageIndex]); mismatch != "" {
					return fmt.Sprintf("session %s: %s", s.ID, mismatch)
				}
			}
		}
		if !r.PerSession {
			if mismatch := r.describeMismatch(sum, q.shared[r.usageIndex]); mismatch != "" {
				return mismatch
			}
		}
	}
	return ""
}

func (r *quotaRule) countMatching(names []string) (n int) {
	for _, name := range names {
		if strings.HasPrefix(name, r.Prefix) {
			n++
		}
	}
	return n
}

func (r *quotaRule) describeMismatch(want, got usage) string {
	scope := errs.QuotaScope(r.Prefix, r.PerSession)
	// Compare only the counters, not the state of the rate limiter.
	if got.limiter, got.prefetchedRateTokens = nil, 0; got != want {
		return fmt.Sprintf("quota for %s: the counters are %+v, but a recount gives %+v", scope, got, want)
	}
	if r.Holds > 0 && got.heldOrWaiting > r.Holds || r.Waiters > 0 && got.waiting > r.Waiters { // the Holds limit counts waiting requests too
		return fmt.Sprintf("quota for %s: the usage %+v exceeds the limit", scope, got)
	}
	return ""
}
