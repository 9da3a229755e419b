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

// A Set has the quotas of a node and its clients of slots, or those of a guest. A nil one bounds nothing.
//
// A request is counted from Admit until Release, which is as long as something of it may be in the cluster.
type Set struct {
	now   func() time.Time
	rules []quotaRule // by prefix; all but refused never changes
	own   int         // how many are per session

	mu     sync.Mutex // guards the rest, and all accounts; taken after Env.Mu
	shared []usage
	hits   []hit // what match found last
}

// An Account is what one session has used of the quotas that apply per session.
type Account []usage

// A Ticket says what a request counts for.
type Ticket struct {
	Account Account  // of its session
	Rule    uint16   // from RuleOf
	Names   []string // if there are several
}

// New returns the set of the given quotas, or nil if there are none.
func New(now func() time.Time, given []locktype.Quota) *Set {
	if len(given) == 0 {
		return nil
	}
	q := &Set{now: now}
	for i, each := range given {
		q.rules = append(q.rules, quotaRule{Quota: each, given: i,
			refused: map[string]uint64{locktype.QuotaRate: 0, locktype.QuotaHolds: 0, locktype.QuotaWaiters: 0}})
	}
	slices.SortFunc(q.rules, func(a, b quotaRule) int { return cmp.Compare(a.Prefix, b.Prefix) })
	for i := range q.rules {
		r := &q.rules[i]
		r.outer = q.upTo(i-1, r.Prefix)
		if r.PerSession {
			r.slot = q.own
			q.own++
			continue
		}
		r.slot = len(q.shared)
		q.shared = append(q.shared, r.unused())
	}
	return q
}

// NewAccount returns what a new session has of its own.
func (q *Set) NewAccount() Account {
	if !q.PerSession() {
		return nil
	}
	own := make(Account, q.own)
	for i := range q.rules {
		if r := &q.rules[i]; r.PerSession {
			own[r.slot] = r.unused()
		}
	}
	return own
}

// PerSession reports whether sessions have some of their own.
func (q *Set) PerSession() bool { return q != nil && q.own > 0 }

func (q *Set) usageOf(s Account, r *quotaRule) *usage {
	if r.PerSession {
		return &s[r.slot]
	}
	return &q.shared[r.slot]
}

// upTo returns the last of the rules up to i whose prefix begins a name that is not
// before theirs, or -1. All that do are that one and its outer ones: what lies, in
// order, between such a prefix and the name begins with that prefix too.
func (q *Set) upTo(i int, name string) int {
	for i >= 0 && !strings.HasPrefix(name, q.rules[i].Prefix) {
		i = q.rules[i].outer
	}
	return i
}

// innermost returns the last rule that is about a name, or -1.
func (q *Set) innermost(name string) int {
	return q.upTo(sort.Search(len(q.rules), func(i int) bool { return q.rules[i].Prefix > name })-1, name)
}

// match returns the rules that are about some of the names of a claim: of one name,
// its innermost rule and the outer ones of that. It takes no memory.
func (q *Set) match(s Account, innermost int, names []string) []hit {
	q.hits = q.hits[:0]
	if len(names) <= 1 {
		for i := innermost; i >= 0; i = q.rules[i].outer {
			r := &q.rules[i]
			q.hits = append(q.hits, hit{r, q.usageOf(s, r), 1})
		}
		return q.hits
	}
	for _, name := range names {
		for i := q.innermost(name); i >= 0; i = q.rules[i].outer {
			r := &q.rules[i]
			if k := slices.IndexFunc(q.hits, func(x hit) bool { return x.quotaRule == r }); k >= 0 {
				q.hits[k].names++
				continue
			}
			q.hits = append(q.hits, hit{r, q.usageOf(s, r), 1})
		}
	}
	return q.hits
}

// RuleOf returns by which rule the one name of a request is found, 0 for none. Rules do
// not change, so it is called before Env.Mu is taken: a name that nobody has looked at yet
// has to come from memory.
func (q *Set) RuleOf(name string, names []string) uint16 {
	if q == nil || len(names) > 1 || strings.HasPrefix(name, shard.SlotPrefix) { // no caller asked for a slot
		return 0
	}
	return uint16(q.innermost(name) + 1)
}

// Admit counts a request, or returns which quota does not allow it: of
// several rates, the one that allows it last.
func (q *Set) Admit(t Ticket, wait bool) error {
	if q == nil {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	hits := q.match(t.Account, int(t.Rule)-1, t.Names)
	var now time.Time
	var slowest *hit // of those whose rate does not allow it
	var longest time.Duration
	for i := range hits {
		h := &hits[i]
		switch {
		case h.Holds > 0 && h.claims+h.names > h.Holds:
			return h.refuse(locktype.QuotaHolds, 0)
		case wait && h.Waiters > 0 && h.waiters+h.names > h.Waiters:
			return h.refuse(locktype.QuotaWaiters, 0)
		case h.tokens == nil || h.credit >= h.names:
			continue
		case h.names > h.burst():
			return h.refuse(locktype.QuotaRate, 0)
		case now.IsZero():
			now = q.now()
		}
		if d := h.allowsIn(now); d > longest {
			slowest, longest = h, d
		}
	}
	if slowest != nil {
		return slowest.refuse(locktype.QuotaRate, longest)
	}
	for i := range hits {
		h := &hits[i]
		h.claims += h.names
		if wait {
			h.waiters += h.names
		}
		if h.tokens != nil {
			h.take(now)
		}
	}
	return nil
}

// Charge counts a request that the cluster has accepted already, whatever the quotas allow.
func (q *Set) Charge(t Ticket, waiting bool) { q.add(t, 1, oneIf(waiting)) }

// Granted counts a request that was waiting as a hold.
func (q *Set) Granted(t Ticket) { q.add(t, 0, -1) }

// Release stops counting a request of which nothing is left in the cluster.
func (q *Set) Release(t Ticket, waiting bool) { q.add(t, -1, -oneIf(waiting)) }

func oneIf(b bool) int {
	if b {
		return 1
	}
	return 0
}

// add changes what is used, for each name of a request. Nearly all have one name, and it is done twice for each under Env.Mu.
func (q *Set) add(t Ticket, claims, waiters int) {
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(t.Names) > 1 {
		for _, x := range q.match(t.Account, -1, t.Names) {
			x.claims += claims * x.names
			x.waiters += waiters * x.names
		}
		return
	}
	for i := int(t.Rule) - 1; i >= 0; i = q.rules[i].outer {
		u := q.usageOf(t.Account, &q.rules[i])
		u.claims += claims
		u.waiters += waiters
	}
}

// InUse tells how much of each quota is used, in the order of the options. accounts are those of all sessions.
func (q *Set) InUse(accounts iter.Seq[Account]) []locktype.QuotaUse {
	if q == nil {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	list := make([]locktype.QuotaUse, len(q.rules))
	for i := range q.rules {
		r := &q.rules[i]
		use := locktype.QuotaUse{Quota: r.Quota, Refusals: maps.Clone(r.refused)}
		if !r.PerSession {
			use.Holds, use.Waiters = q.shared[r.slot].claims, q.shared[r.slot].waiters
		} else {
			for s := range accounts {
				use.Holds, use.Waiters = max(use.Holds, s[r.slot].claims), max(use.Waiters, s[r.slot].waiters)
			}
		}
		list[r.given] = use
	}
	return list
}

// A quotaRule is a quota in its place among the others.
type quotaRule struct {
	locktype.Quota
	given   int // its index in Options.Quotas
	slot    int // of its usage, in Set.shared or an Account
	outer   int // the next rule whose prefix this one's begins with, or -1
	refused map[string]uint64
}

func (r *quotaRule) unused() (u usage) {
	if r.Rate > 0 {
		u.credit = r.advance()
		u.tokens = rate.NewLimiter(rate.Limit(r.Rate), r.burst()-u.credit)
	}
	return u
}

// advance is how many tokens are taken at once, so that where acquires are many not each
// reads the clock. They are taken from the burst, so that never more come than it says.
func (r *quotaRule) advance() int { return min(r.burst()/128, 64) }

func (r *quotaRule) burst() int { return limits.QuotaBurst(r.Rate, r.Burst) }

// A hit is a rule that is about some names of a claim.
type hit struct {
	*quotaRule
	*usage
	names int
}

// allowsIn returns after what time the rate allows what is asked for, rounded up so
// that it then does.
func (h *hit) allowsIn(now time.Time) time.Duration {
	missing := float64(h.names-h.credit) - h.tokens.TokensAt(now)
	if missing <= 0 {
		return 0
	}
	return time.Duration(min(math.Floor(missing/h.Rate*1e6)+1, 1<<53)) * time.Microsecond
}

// take takes what the rate allows, and if there is enough some tokens more, for the
// calls that follow.
func (h *hit) take(now time.Time) {
	if h.credit -= h.names; h.credit >= 0 {
		return
	}
	if h.tokens.AllowN(now, h.advance()-h.credit) {
		h.credit = h.advance()
		return
	}
	h.tokens.AllowN(now, -h.credit)
	h.credit = 0
}

func (h *hit) refuse(bound string, after time.Duration) error {
	h.refused[bound]++
	return &locktype.QuotaError{Quota: h.Quota, Bound: bound, Names: h.names, RetryAfter: after}
}

// A usage is how much of a quota is used.
type usage struct {
	claims, waiters int
	tokens          *rate.Limiter // nil if there is no rate
	credit          int           // tokens that were taken in advance
}
