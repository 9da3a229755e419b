package dashboard

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/sessions"
)

// orders are those of locks beside that by name: the least key comes first.
var orders = map[string]func(*quorumlock.LockInfo) int64{
	"wait": func(l *quorumlock.LockInfo) int64 {
		if len(l.Waiters) == 0 {
			return math.MaxInt64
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

// A ranking keeps the first locks of an order.
type ranking struct {
	limit int
	key   func(*quorumlock.LockInfo) int64
	locks []ranked
	more  bool // than the limit
}

type ranked struct {
	key  int64
	info quorumlock.LockInfo
}

func (r *ranking) add(info *quorumlock.LockInfo) {
	if r.locks = append(r.locks, ranked{r.key(info), *info}); len(r.locks) > 2*r.limit+100 {
		r.cut()
	}
}

func (r *ranking) cut() {
	slices.SortFunc(r.locks, func(a, b ranked) int { return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.info.Name, b.info.Name)) })
	if len(r.locks) > r.limit {
		clear(r.locks[r.limit:])
		r.locks, r.more = r.locks[:r.limit], true
	}
}

// view returns the locks, each with so many waiters.
func (r *ranking) view(waiters int) []api.Lock {
	r.cut()
	all := make([]api.Lock, 0, len(r.locks))
	for i := range r.locks {
		all = append(all, viewLock(r.locks[i].info, 0, waiters))
	}
	return all
}

// finder returns a function that reports whether a text is in a lock's name or in the owner
// of a session that holds it or waits for it, or names that session.
func finder(text string) func(*quorumlock.LockInfo) bool {
	id, err := sessionID(text)
	is := func(session sessions.ID, owner string) bool {
		return err == nil && session == id || strings.Contains(owner, text)
	}
	return func(l *quorumlock.LockInfo) bool {
		return strings.Contains(l.Name, text) ||
			slices.ContainsFunc(l.Holders, func(h quorumlock.Holder) bool { return is(h.Session, h.Owner) }) ||
			slices.ContainsFunc(l.Waiters, func(w quorumlock.Waiter) bool { return is(w.Session, w.Owner) })
	}
}

func (h *handler) locks(ctx context.Context, r *http.Request) (any, error) {
	prefix, after, limit, err := paging(r, "prefix")
	if err != nil {
		return nil, err
	}
	q, _ := query(r) // paging has read it
	find, err := text(q, "find")
	if err != nil {
		return nil, err
	}
	v := api.Locks{Stale: stale(ctx), Prefix: prefix, Find: find, Order: q.Get("order"), Limit: limit, After: after}
	key := orders[v.Order]
	if key == nil && v.Order != "" {
		return nil, badRequest("order must be wait, age or queue, or omitted to sort by name, not %.64q.", v.Order)
	}
	if _, v.InUse, err = inUse(ctx, h.node); err != nil {
		return nil, err
	}
	if key == nil {
		v.Locks, v.Previous, v.Next, err = h.byName(ctx, position{prefix, "find " + find, after, limit}, finder(find))
		return v, err
	}
	matches, first := finder(find), ranking{limit: limit, key: key}
	err = h.snapshot(ctx, prefix, func(info *quorumlock.LockInfo) {
		if matches(info) {
			first.add(info)
		}
	})
	v.Locks, v.More = first.view(lineLimit), first.more
	return v, err
}

// elections are the locks whose holder or a waiter publishes a value. An election without values is
// a lock like any other: one finds it among all.
func (h *handler) elections(ctx context.Context, r *http.Request) (any, error) {
	prefix, after, limit, err := paging(r, "prefix")
	if err != nil {
		return nil, err
	}
	v := api.Elections{Stale: stale(ctx), Prefix: prefix, All: r.URL.Query().Get("all") != "", Limit: limit, After: after}
	at := position{prefix, "elections " + strconv.FormatBool(v.All), after, limit}
	v.Elections, v.Previous, v.Next, err = h.byName(ctx, at, func(info *quorumlock.LockInfo) bool {
		return v.All || isElection(info)
	})
	return v, err
}

// byName returns a page of the locks that match, and the after of the pages before and behind it.
func (h *handler) byName(ctx context.Context, at position, matches func(*quorumlock.LockInfo) bool,
) (page []api.Lock, previous, next string, err error) {
	done, err := h.walk(ctx)
	if err != nil {
		return nil, "", "", err
	}
	defer done()
	from := "" // only the earlier names tell where the page before begins
	previous, known := h.trail.previous(at)
	if known {
		from = at.after
	}
	page = []api.Lock{}
	var passed []string // the last names before the page, one more than a page has
	for info, err := range h.node.ListAfter(ctx, at.prefix, from) {
		switch {
		case err != nil:
			return nil, "", "", err
		case !matches(&info):
		case info.Name <= at.after:
			if passed = append(passed, info.Name); len(passed) > at.limit+1 {
				passed = passed[1:]
			}
		case len(page) == at.limit:
			next = page[at.limit-1].Name
			h.trail.add(at, next)
			return page, cmp.Or(previous, beforeLast(passed, at.limit)), next, nil
		default:
			page = append(page, viewLock(info, 0, lineLimit))
		}
	}
	return page, cmp.Or(previous, beforeLast(passed, at.limit)), "", nil
}

// beforeLast returns the name before the last ones, or "".
func beforeLast(passed []string, limit int) string {
	if len(passed) <= limit {
		return ""
	}
	return passed[len(passed)-limit-1]
}

// snapshot shows every lock once, in no order: the snapshot that a watch begins with.
// Unlike a List of all, it takes one walk over the table and no memory for its whole.
func (h *handler) snapshot(ctx context.Context, prefix string, each func(*quorumlock.LockInfo)) error {
	done, err := h.walk(ctx)
	if err != nil {
		return err
	}
	defer done()
	if fast := quorumlock.FastPrefix; strings.HasPrefix(fast, prefix) || strings.HasPrefix(prefix, fast) {
		for info, err := range h.node.List(ctx, max(prefix, fast)) { // to watch the tier gives each slot an owner
			if err != nil {
				return err
			}
			each(&info)
		}
		if strings.HasPrefix(prefix, fast) {
			return nil
		}
	}
	for e, err := range h.node.Watch(ctx, prefix) {
		switch {
		case errors.Is(err, context.DeadlineExceeded):
			return &failure{http.StatusServiceUnavailable, "The lock scan timed out: there are too many locks, or quorum is lost."}
		case err != nil:
			return err
		case e.Kind == quorumlock.EventSynced:
			return nil
		case e.Kind == quorumlock.EventMissed:
			return &failure{http.StatusServiceUnavailable, "The locks changed faster than they could be scanned. Try again."}
		}
		for i := range e.Locks {
			each(&e.Locks[i])
		}
	}
	return nil
}
