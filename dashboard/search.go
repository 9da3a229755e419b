package dashboard

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net/http"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/work"
	"github.com/quorumlock/quorumlock/sessions"
)

// sortKeys maps each sort order of the locks page, other than by name, to its key function. Smaller keys sort first.
var sortKeys = map[string]func(*quorumlock.LockInfo) int64{
	"wait": func(l *quorumlock.LockInfo) int64 {
		if !isContended(l) {
			return math.MaxInt64 - int64(len(l.Waiters)) // standbys come before no waiters at all
		}
		return waitingSince(l).UnixMilli()
	},
	"age": func(l *quorumlock.LockInfo) int64 {
		first := int64(math.MaxInt64)
		for _, h := range l.Holders {
			first = min(first, h.AcquiredAt.UnixMilli())
		}
		return first
	},
	"queue": func(l *quorumlock.LockInfo) int64 { return -int64(len(l.Waiters)) },
}

// A ranking collects the first limit locks by a sort key, in bounded memory.
type ranking struct {
	limit     int
	key       func(*quorumlock.LockInfo) int64
	locks     []rankedLock
	truncated bool // whether locks beyond the limit were dropped
}

type rankedLock struct {
	key  int64
	info quorumlock.LockInfo
}

func (r *ranking) add(info *quorumlock.LockInfo) {
	if r.locks = append(r.locks, rankedLock{r.key(info), *info}); len(r.locks) > 2*r.limit+100 { // the slack amortizes the sort
		r.trim()
	}
}

func (r *ranking) trim() {
	slices.SortFunc(r.locks, func(a, b rankedLock) int {
		return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.info.Name, b.info.Name))
	})
	if len(r.locks) > r.limit {
		clear(r.locks[r.limit:])
		r.locks, r.truncated = r.locks[:r.limit], true
	}
}

// toAPILocks returns the ranked locks, each with at most the given number of waiters.
func (r *ranking) toAPILocks(maxWaiters int) []api.Lock {
	r.trim()
	all := make([]api.Lock, 0, len(r.locks))
	for i := range r.locks {
		all = append(all, toAPILock(r.locks[i].info, 0 /* firstWaiter */, maxWaiters))
	}
	return all
}

// lockMatcher returns a search predicate. A lock matches if text occurs in its name or in the owner of a holder or
// waiter, or if text is the session ID of a holder or waiter.
func lockMatcher(text string) func(*quorumlock.LockInfo) bool {
	id, err := parseSessionID(text)
	matchesSession := func(session sessions.ID, owner string) bool {
		return err == nil && session == id || strings.Contains(owner, text)
	}
	return func(l *quorumlock.LockInfo) bool {
		return strings.Contains(l.Name, text) ||
			slices.ContainsFunc(l.Holders, func(h quorumlock.Holder) bool { return matchesSession(h.Session, h.Owner) }) ||
			slices.ContainsFunc(l.Waiters, func(w quorumlock.Waiter) bool { return matchesSession(w.Session, w.Owner) })
	}
}

// isHidden reports whether a lock only carries the state of a singleton, a key or a job, and the prefix does not ask for those.
func isHidden(name, prefix string) bool { return work.IsLock(name) && !work.IsLock(prefix) }

// loadLocks loads the page that lists, searches and sorts locks.
func (h *handler) loadLocks(ctx context.Context, r *http.Request) (any, error) {
	prefix, after, limit, err := parsePaging(r, "prefix")
	if err != nil {
		return nil, err
	}
	find, err := findParam(r)
	if err != nil {
		return nil, err
	}
	v := api.Locks{Stale: usesStaleReads(ctx), Prefix: prefix, Find: find, Order: r.URL.Query().Get("order"), Limit: limit, After: after}
	sortKey := sortKeys[v.Order]
	if sortKey == nil && v.Order != "" {
		return nil, badRequest("order must be wait, age or queue, or omitted to sort by name, not %.64q.", v.Order)
	}
	slots, err := ownedSlots(ctx, h.node)
	if err != nil {
		return nil, err
	}
	v.InUse = countLocks(h.node.Status(), slots...)
	if sortKey == nil {
		// The filter string only tells listings apart in the cache of page cursors.
		key := pageKey{prefix: prefix, filter: "find " + find, after: after, limit: limit}
		v.Locks, v.Previous, v.Next, err = h.listByName(ctx, key, lockMatcher(find))
		return v, err
	}
	matches, top := lockMatcher(find), ranking{limit: limit, key: sortKey}
	err = h.scanLocks(ctx, prefix, func(info *quorumlock.LockInfo) {
		if matches(info) && !isHidden(info.Name, prefix) {
			top.add(info)
		}
	})
	v.Locks, v.More = top.toAPILocks(maxWaitersShown), top.truncated
	return v, err
}

// listByName returns one page of the matching locks in name order, and the "after" cursors of the previous and next
// pages.
func (h *handler) listByName(ctx context.Context, key pageKey, matches func(*quorumlock.LockInfo) bool,
) (page []api.Lock, previous, next string, err error) {
	release, err := h.acquireScanPermit(ctx)
	if err != nil {
		return nil, "", "", err
	}
	defer release()
	from := "" // unless the previous cursor is cached, finding it requires scanning from the start
	previous, known := h.cursors.previous(key)
	if known {
		from = key.after
	}
	page = []api.Lock{}
	var preceding []string // the last limit names before the page
	for info, err := range h.node.ListAfter(ctx, key.prefix, from) {
		switch {
		case err != nil:
			return nil, "", "", err
		case !matches(&info) || isHidden(info.Name, key.prefix):
		case info.Name <= key.after:
			if preceding = append(preceding, info.Name); len(preceding) > key.limit {
				previous, preceding = preceding[0], preceding[1:]
			}
		case len(page) == key.limit:
			next = page[key.limit-1].Name
			h.cursors.add(key, next)
			return page, previous, next, nil
		default:
			page = append(page, toAPILock(info, 0 /* firstWaiter */, maxWaitersShown))
		}
	}
	return page, previous, "", nil
}

// scanLocks calls visit once for every lock with the prefix, in no particular order.
func (h *handler) scanLocks(ctx context.Context, prefix string, visit func(*quorumlock.LockInfo)) error {
	release, err := h.acquireScanPermit(ctx)
	if err != nil {
		return err
	}
	defer release()
	switch fast := quorumlock.FastPrefix; {
	case strings.HasPrefix(prefix, fast):
		return h.scanFastLocks(ctx, prefix, visit)
	case strings.HasPrefix(fast, prefix):
		if err := h.scanFastLocks(ctx, fast, visit); err != nil {
			return err
		}
	}
	return h.scanStrictLocks(ctx, prefix, visit)
}

// scanFastLocks is scanLocks for a prefix within the fast tier. It uses List, which skips idle slots (shards of that
// tier). A watch would force the replicas to take ownership of every slot.
func (h *handler) scanFastLocks(ctx context.Context, prefix string, visit func(*quorumlock.LockInfo)) error {
	for info, err := range h.node.List(ctx, prefix) {
		if err != nil {
			return err
		}
		visit(&info)
	}
	return nil
}

// scanStrictLocks is scanLocks for the strict tier. It reads the initial snapshot of a watch, which unlike List needs only
// one pass over the lock table and no copy of the whole table.
func (h *handler) scanStrictLocks(ctx context.Context, prefix string, visit func(*quorumlock.LockInfo)) error {
	for e, err := range h.node.Watch(ctx, prefix) {
		switch {
		case errors.Is(err, context.DeadlineExceeded):
			return &httpError{http.StatusServiceUnavailable, "The lock scan timed out: there are too many locks, or quorum is lost."}
		case err != nil:
			return err
		case e.Kind == quorumlock.EventSynced:
			return nil
		case e.Kind == quorumlock.EventMissed:
			return &httpError{http.StatusServiceUnavailable, "The locks changed faster than they could be scanned. Try again."}
		}
		for i := range e.Locks {
			visit(&e.Locks[i])
		}
	}
	return nil
}
