package quorumlock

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
)

// quotas are those of a node and its clients of slots, or those of a guest. A nil one bounds nothing.
//
// A request is counted from admit until release, which is as long as something of it may be in the cluster.
type quotas struct {
	now   func() time.Time
	rules []quotaRule // by prefix; all but refused never changes
	own   int         // how many are per session

	mu     sync.Mutex // guards the rest, and all accounts; taken after the node's mutex
	shared []usage
	hits   []hit // what match found last
}

// An account is what one session has used of the quotas that apply per session.
type account []usage

// A ticket says what a request counts for.
type ticket struct {
	account account  // of its session
	rule    uint16   // from ruleOf
	names   []string // if there are several
}

// A usage is how much of a quota is used.
type usage struct {
	claims, waiters int
	tokens          *rate.Limiter // nil if there is no rate
	credit          int           // tokens that were taken in advance
}

// A quotaRule is a quota in its place among the others.
type quotaRule struct {
	Quota
	given   int // its index in Options.Quotas
	slot    int // of its usage, in quotas.shared or an account
	outer   int // the next rule whose prefix this one's begins with, or -1
	refused map[string]uint64
}

// A hit is a rule that is about some names of a claim.
type hit struct {
	*quotaRule
	*usage
	names int
}

// newQuotas returns nil for none.
func newQuotas(now func() time.Time, given []Quota) *quotas {
	if len(given) == 0 {
		return nil
	}
	q := &quotas{now: now}
	for i, each := range given {
		q.rules = append(q.rules, quotaRule{Quota: each, given: i,
			refused: map[string]uint64{QuotaRate: 0, QuotaHolds: 0, QuotaWaiters: 0}})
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

func (r *quotaRule) burst() int { return quotaBurst(r.Rate, r.Burst) }

// ofSession returns what a new session has of its own.
func (q *quotas) ofSession() account {
	if !q.perSession() {
		return nil
	}
	own := make(account, q.own)
	for i := range q.rules {
		if r := &q.rules[i]; r.PerSession {
			own[r.slot] = r.unused()
		}
	}
	return own
}

// perSession reports whether sessions have some of their own.
func (q *quotas) perSession() bool { return q != nil && q.own > 0 }

func (q *quotas) usageOf(s account, r *quotaRule) *usage {
	if r.PerSession {
		return &s[r.slot]
	}
	return &q.shared[r.slot]
}

// upTo returns the last of the rules up to i whose prefix begins a name that is not
// before theirs, or -1. All that do are that one and its outer ones: what lies, in
// order, between such a prefix and the name begins with that prefix too.
func (q *quotas) upTo(i int, name string) int {
	for i >= 0 && !strings.HasPrefix(name, q.rules[i].Prefix) {
		i = q.rules[i].outer
	}
	return i
}

// innermost returns the last rule that is about a name, or -1.
func (q *quotas) innermost(name string) int {
	return q.upTo(sort.Search(len(q.rules), func(i int) bool { return q.rules[i].Prefix > name })-1, name)
}

// match returns the rules that are about some of the names of a claim: of one name,
// its innermost rule and the outer ones of that. It takes no memory.
func (q *quotas) match(s account, innermost int, names []string) []hit {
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

// ruleOf returns by which rule the one name of a request is found, 0 for none. Rules do
// not change, so it is called before n.mu is taken: a name that nobody has looked at yet
// has to come from memory.
func (q *quotas) ruleOf(name string, names []string) uint16 {
	if q == nil || len(names) > 1 || strings.HasPrefix(name, slotPrefix) { // no caller asked for a slot
		return 0
	}
	return uint16(q.innermost(name) + 1)
}

// admit counts a request, or returns which quota does not allow it: of
// several rates, the one that allows it last.
func (q *quotas) admit(t ticket, wait bool) error {
	if q == nil {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	hits := q.match(t.account, int(t.rule)-1, t.names)
	var now time.Time
	var slowest *hit // of those whose rate does not allow it
	var longest time.Duration
	for i := range hits {
		h := &hits[i]
		switch {
		case h.Holds > 0 && h.claims+h.names > h.Holds:
			return h.refuse(QuotaHolds, 0)
		case wait && h.Waiters > 0 && h.waiters+h.names > h.Waiters:
			return h.refuse(QuotaWaiters, 0)
		case h.tokens == nil || h.credit >= h.names:
			continue
		case h.names > h.burst():
			return h.refuse(QuotaRate, 0)
		case now.IsZero():
			now = q.now()
		}
		if d := h.allowsIn(now); d > longest {
			slowest, longest = h, d
		}
	}
	if slowest != nil {
		return slowest.refuse(QuotaRate, longest)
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
	return &QuotaError{Quota: h.Quota, Bound: bound, Names: h.names, RetryAfter: after}
}

// charge counts a request that the cluster has accepted already, whatever the quotas allow.
func (q *quotas) charge(t ticket, waiting bool) { q.add(t, 1, oneIf(waiting)) }

// granted counts a request that was waiting as a hold.
func (q *quotas) granted(t ticket) { q.add(t, 0, -1) }

// release stops counting a request of which nothing is left in the cluster.
func (q *quotas) release(t ticket, waiting bool) { q.add(t, -1, -oneIf(waiting)) }

func oneIf(b bool) int {
	if b {
		return 1
	}
	return 0
}

// add changes what is used, for each name of a request. Nearly all have one name, and it is done twice for each under n.mu.
func (q *quotas) add(t ticket, claims, waiters int) {
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(t.names) > 1 {
		for _, x := range q.match(t.account, -1, t.names) {
			x.claims += claims * x.names
			x.waiters += waiters * x.names
		}
		return
	}
	for i := int(t.rule) - 1; i >= 0; i = q.rules[i].outer {
		u := q.usageOf(t.account, &q.rules[i])
		u.claims += claims
		u.waiters += waiters
	}
}

// inUse tells how much of each quota is used, in the order of the options. accounts are those of all sessions.
func (q *quotas) inUse(accounts iter.Seq[account]) []QuotaUse {
	if q == nil {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	list := make([]QuotaUse, len(q.rules))
	for i := range q.rules {
		r := &q.rules[i]
		use := QuotaUse{Quota: r.Quota, Refusals: maps.Clone(r.refused)}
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
