package quota

import (
	"fmt"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/sessions"
)

// This file shows the tests in other packages what the API hides. Nothing else calls it.

// A LiveSession has the names that a session should be counted for, and those of them that it waits for.
type LiveSession struct {
	Id             sessions.ID
	Account        Account
	Names, Waiting []string
}

// ProbeRecount counts the names of all sessions anew, and tells which quota differs or is exceeded, or "".
func ProbeRecount(q *Set, all []LiveSession) string {
	if q == nil {
		return ""
	}
	for i := range q.rules {
		r := &q.rules[i]
		var sum usage
		for _, s := range all {
			own := usage{claims: r.count(s.Names), waiters: r.count(s.Waiting)}
			sum.claims, sum.waiters = sum.claims+own.claims, sum.waiters+own.waiters
			if r.PerSession {
				if wrong := r.differs(own, s.Account[r.slot]); wrong != "" {
					return fmt.Sprintf("session %s: %s", s.Id, wrong)
				}
			}
		}
		if !r.PerSession {
			if wrong := r.differs(sum, q.shared[r.slot]); wrong != "" {
				return wrong
			}
		}
	}
	return ""
}

func (r *quotaRule) count(names []string) (n int) {
	for _, name := range names {
		if strings.HasPrefix(name, r.Prefix) {
			n++
		}
	}
	return n
}

func (r *quotaRule) differs(want, got usage) string {
	scope := errs.QuotaScope(r.Prefix, r.PerSession)
	if got.tokens, got.credit = nil, 0; got != want {
		return fmt.Sprintf("quota for %s: counted %+v, there are %+v", scope, got, want)
	}
	if r.Holds > 0 && got.claims > r.Holds || r.Waiters > 0 && got.waiters > r.Waiters {
		return fmt.Sprintf("quota for %s: %+v are too many", scope, got)
	}
	return ""
}

// ProbeShared returns the use of each quota that all sessions share.
func ProbeShared(q *Set) (all []struct{ Claims, Waiters int }) {
	if q == nil {
		return nil
	}
	for _, u := range q.shared {
		all = append(all, struct{ Claims, Waiters int }{u.claims, u.waiters})
	}
	return all
}
