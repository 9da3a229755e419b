package quota

import (
	"cmp"
	"iter"
	"maps"
	"math"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Set enforces the quotas of one tenant (a remote caller), or those of a node's own calls, whether their locks are
// replicated through Raft or served from memory. A nil Set imposes no limits.
//
// A lock request is counted from Admit until Release, that is, for as long as the cluster may hold state for it.
type Set struct {
	now           func() time.Time
	rules         []quotaRule // sorted by prefix; immutable except for the rejection counters
	numPerSession int         // number of per-session rules

	mu      sync.Mutex  // guards the fields below and all Accounts; acquired after the session manager's mutex
	shared  []usage     // usage of the rules that are not per session
	matches []ruleMatch // result buffer, reused by match
}

// An Account holds one session's usage of the per-session quotas.
type Account []usage

// A Request identifies the quotas that a lock request counts against.
type Request struct {
	Account Account  // account of the requesting session
	Rule    uint16   // for a request with one name: one plus the index of its longest matching rule, or 0; see RuleOf
	Names   []string // all names, for a request with several
}

// New returns the set of the given quotas, or nil if there are none.
func New(now func() time.Time, quotas []locktype.Quota) *Set {
	if len(quotas) == 0 {
		return nil
	}
	q := &Set{now: now}
	for i, quota := range quotas {
		q.rules = append(q.rules, quotaRule{Quota: quota, optionIndex: i,
			rejections: map[string]uint64{locktype.QuotaRate: 0, locktype.QuotaHolds: 0, locktype.QuotaWaiters: 0}})
	}
	slices.SortFunc(q.rules, func(a, b quotaRule) int { return cmp.Compare(a.Prefix, b.Prefix) })
	for i := range q.rules {
		r := &q.rules[i]
		r.parent = q.lastMatch(i-1, r.Prefix)
		if r.PerSession {
			r.usageIndex = q.numPerSession
			q.numPerSession++
			continue
		}
		r.usageIndex = len(q.shared)
		q.shared = append(q.shared, r.newUsage())
	}
	return q
}

// NewAccount returns the account for a new session, or nil if there are no per-session quotas.
func (q *Set) NewAccount() Account {
	if !q.PerSession() {
		return nil
	}
	account := make(Account, q.numPerSession)
	for i := range q.rules {
		if r := &q.rules[i]; r.PerSession {
			account[r.usageIndex] = r.newUsage()
		}
	}
	return account
}

// PerSession reports whether any quota applies per session.
func (q *Set) PerSession() bool { return q != nil && q.numPerSession > 0 }

func (q *Set) usageOf(account Account, r *quotaRule) *usage {
	if r.PerSession {
		return &account[r.usageIndex]
	}
	return &q.shared[r.usageIndex]
}

// lastMatch returns the last rule at or before index i whose prefix matches name, or -1. The prefix of rule i must not
// sort after name. Following the parent links finds every match, because any string that sorts between a matching
// prefix and name also starts with that prefix.
func (q *Set) lastMatch(i int, name string) int {
	for i >= 0 && !strings.HasPrefix(name, q.rules[i].Prefix) {
		i = q.rules[i].parent
	}
	return i
}

// longestMatch returns the index of the rule with the longest prefix that matches name, or -1. If two rules have that
// prefix, it returns the later one.
func (q *Set) longestMatch(name string) int {
	return q.lastMatch(sort.Search(len(q.rules), func(i int) bool { return q.rules[i].Prefix > name })-1, name)
}

// match returns the rules that apply to a request. For a single name, these are the rule at index longest and its
// ancestors. The result reuses q.matches to avoid allocation. The caller must hold q.mu.
func (q *Set) match(account Account, longest int, names []string) []ruleMatch {
	q.matches = q.matches[:0]
	if len(names) <= 1 {
		for i := longest; i >= 0; i = q.rules[i].parent {
			r := &q.rules[i]
			q.matches = append(q.matches, ruleMatch{r, q.usageOf(account, r), 1})
		}
		return q.matches
	}
	for _, name := range names {
		for i := q.longestMatch(name); i >= 0; i = q.rules[i].parent {
			r := &q.rules[i]
			if k := slices.IndexFunc(q.matches, func(x ruleMatch) bool { return x.quotaRule == r }); k >= 0 {
				q.matches[k].numNames++
				continue
			}
			q.matches = append(q.matches, ruleMatch{r, q.usageOf(account, r), 1})
		}
	}
	return q.matches
}

// RuleOf returns the value for Request.Rule: one plus the index of the longest matching rule, or 0 if no rule matches,
// the request has several names, or the name is that of an internal lock, which is exempt. Rules are immutable, so
// callers call it before they acquire the session manager's mutex, which keeps the cache miss on name out of the
// critical section.
func (q *Set) RuleOf(name string, names []string) uint16 {
	if q == nil || len(names) > 1 || strings.HasPrefix(name, shard.OwnershipLockPrefix) || strings.HasPrefix(name, limits.StateLockPrefix) {
		return 0
	}
	return uint16(q.longestMatch(name) + 1)
}

// noRetryTime is the RetryAfter of a rejection for which no time is known at which a retry would succeed.
const noRetryTime = 0

// Admit counts a request against its quotas, or returns a *locktype.QuotaError if a quota rejects it. It never blocks.
// mayQueue means that the request may wait for its lock, and so counts as a waiter. If several rate limits reject the
// request, the error names the one with the longest delay before a retry.
func (q *Set) Admit(req Request, mayQueue bool) error {
	if q == nil {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	matches := q.match(req.Account, int(req.Rule)-1, req.Names)
	var now time.Time
	var slowest *ruleMatch // the rate limit with the longest delay
	var longestDelay time.Duration
	for i := range matches {
		// m.Holds and m.Waiters are the configured limits. The Holds limit counts waiting requests too.
		m := &matches[i]
		switch {
		case m.Holds > 0 && m.heldOrWaiting+m.numNames > m.Holds:
			return m.reject(locktype.QuotaHolds, noRetryTime)
		case mayQueue && m.Waiters > 0 && m.waiting+m.numNames > m.Waiters:
			return m.reject(locktype.QuotaWaiters, noRetryTime)
		case m.limiter == nil || m.prefetchedRateTokens >= m.numNames:
			continue
		case m.numNames > m.burst():
			return m.reject(locktype.QuotaRate, noRetryTime) // it can never pass
		case now.IsZero():
			now = q.now()
		}
		if d := m.retryAfter(now); d > longestDelay {
			slowest, longestDelay = m, d
		}
	}
	if slowest != nil {
		return slowest.reject(locktype.QuotaRate, longestDelay)
	}
	for i := range matches {
		m := &matches[i]
		m.heldOrWaiting += m.numNames
		if mayQueue {
			m.waiting += m.numNames
		}
		if m.limiter != nil {
			m.takeTokens(now)
		}
	}
	return nil
}

// Charge counts a request that the cluster has already accepted, even if it exceeds a quota.
func (q *Set) Charge(req Request, waiting bool) { q.add(req, 1, oneIf(waiting)) }

// Granted records that a waiting request has become a hold.
func (q *Set) Granted(req Request) { q.add(req, 0, -1) }

// Release stops counting a request once the cluster holds no state for it.
func (q *Set) Release(req Request, waiting bool) { q.add(req, -1, -oneIf(waiting)) }

func oneIf(b bool) int {
	if b {
		return 1
	}
	return 0
}

// add adjusts the usage for each name of a request. The single-name case has a fast path, because nearly all requests
// have one name and add runs twice per request under the session manager's mutex.
func (q *Set) add(req Request, requests, waiters int) {
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(req.Names) > 1 {
		for _, x := range q.match(req.Account, -1 /* unused with several names */, req.Names) {
			x.heldOrWaiting += requests * x.numNames
			x.waiting += waiters * x.numNames
		}
		return
	}
	for i := int(req.Rule) - 1; i >= 0; i = q.rules[i].parent {
		u := q.usageOf(req.Account, &q.rules[i])
		u.heldOrWaiting += requests
		u.waiting += waiters
	}
}

// Usage returns the usage of each quota, in the order of Options.Quotas. accounts must yield the accounts of all
// sessions; a per-session quota reports the maximum over them.
func (q *Set) Usage(accounts iter.Seq[Account]) []locktype.QuotaUse {
	if q == nil {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	list := make([]locktype.QuotaUse, len(q.rules))
	for i := range q.rules {
		r := &q.rules[i]
		use := locktype.QuotaUse{Quota: r.Quota, Refusals: maps.Clone(r.rejections)} // use.Quota has the limits
		if !r.PerSession {
			use.Holds, use.Waiters = q.shared[r.usageIndex].heldOrWaiting, q.shared[r.usageIndex].waiting
		} else {
			for account := range accounts {
				use.Holds, use.Waiters = max(use.Holds, account[r.usageIndex].heldOrWaiting), max(use.Waiters, account[r.usageIndex].waiting)
			}
		}
		list[r.optionIndex] = use
	}
	return list
}

// A quotaRule is a quota with its position in the prefix hierarchy of a Set.
type quotaRule struct {
	locktype.Quota
	optionIndex int               // index in Options.Quotas
	usageIndex  int               // index in Set.shared or in an Account
	parent      int               // index of the nearest earlier rule whose prefix is a prefix of this rule's, or -1
	rejections  map[string]uint64 // number of rejections by kind of limit
}

func (r *quotaRule) newUsage() (u usage) {
	if r.Rate > 0 {
		u.prefetchedRateTokens = r.prefetch()
		u.limiter = rate.NewLimiter(rate.Limit(r.Rate), r.burst()-u.prefetchedRateTokens)
	}
	return u
}

// prefetch returns the number of rate tokens taken from the rate limiter in advance, so that at high rates most
// acquires need not read the clock. The limiter's burst is reduced by the same number, so the configured burst is never
// exceeded.
func (r *quotaRule) prefetch() int { return min(r.burst()/128, 64) }

func (r *quotaRule) burst() int { return limits.QuotaBurst(r.Rate, r.Burst) }

// A ruleMatch is a rule that applies to a request, together with the usage to update.
type ruleMatch struct {
	*quotaRule
	*usage
	numNames int // number of the request's names that match the rule
}

// retryAfter returns the time until the rate limit admits the request, rounded up so that a retry at that time
// succeeds.
func (m *ruleMatch) retryAfter(now time.Time) time.Duration {
	missing := float64(m.numNames-m.prefetchedRateTokens) - m.limiter.TokensAt(now)
	if missing <= 0 {
		return 0
	}
	return time.Duration(min(math.Floor(missing/m.Rate*1e6)+1, 1<<53)) * time.Microsecond
}

// takeTokens consumes the tokens for an admitted request, and prefetches tokens for later calls if enough are
// available.
func (m *ruleMatch) takeTokens(now time.Time) {
	if m.prefetchedRateTokens -= m.numNames; m.prefetchedRateTokens >= 0 {
		return
	}
	if m.limiter.AllowN(now, m.prefetch()-m.prefetchedRateTokens) {
		m.prefetchedRateTokens = m.prefetch()
		return
	}
	m.limiter.AllowN(now, -m.prefetchedRateTokens)
	m.prefetchedRateTokens = 0
}

func (m *ruleMatch) reject(limitKind string, retryAfter time.Duration) error {
	m.rejections[limitKind]++
	return &locktype.QuotaError{Quota: m.Quota, Bound: limitKind, Names: m.numNames, RetryAfter: retryAfter}
}

// usage is the current consumption of one quota.
type usage struct {
	heldOrWaiting, waiting int           // numbers of lock names
	limiter                *rate.Limiter // nil if the quota has no rate
	prefetchedRateTokens   int           // taken from limiter in advance
}
