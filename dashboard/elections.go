package dashboard

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/spread"
)

// loadElections lists the locks that are used for leader election. It recognizes them by the value, such as an address,
// that the holder (the leader) or a waiter (a candidate) publishes. An election without values is indistinguishable
// from any other lock, so it appears only with the "all" parameter.
//
// A spread has one row. Its keys appear only with "all", with "find", or with a prefix that is longer than the spread's.
// The records of their deaths never appear.
func (h *handler) loadElections(ctx context.Context, r *http.Request) (any, error) {
	prefix, after, limit, err := parsePaging(r, "prefix")
	if err != nil {
		return nil, err
	}
	find, err := findParam(r)
	if err != nil {
		return nil, err
	}
	v := api.Elections{Stale: usesStaleReads(ctx), Prefix: prefix, Find: find, All: r.URL.Query().Get("all") != "", Limit: limit, After: after}
	key := pageKey{prefix: prefix, filter: "elections " + strconv.FormatBool(v.All) + " " + find, after: after, limit: limit}
	filter := electionFilter{
		page:        key,
		showsKeys:   find != "",
		spreads:     make(spreadIndex),
		findSpreads: func() spreadIndex { return h.findSpreads(ctx, key) },
	}
	isFound := lockMatcher(find)
	summaries := make(map[string]*api.Spread) // by the name of the shared lock
	v.Elections, v.Previous, v.Next, err = h.listByName(ctx, key, func(info *quorumlock.LockInfo) bool {
		if s := toAPISpread(info); s != nil {
			summaries[info.Name] = s
		}
		if v.All {
			return !isDeathRecord(info) && isFound(info)
		}
		return filter.matches(info) && isFound(info)
	})
	if err != nil {
		return nil, err
	}
	for i, row := range v.Elections {
		v.Elections[i].Spread = summaries[row.Name]
	}
	states, err := h.readStates(ctx, prefix)
	if err != nil {
		return nil, err
	}
	v.Elections = withLocklessRows(&v, states)
	states.addTo(v.Elections)
	return v, h.countHeldKeys(ctx, v.Elections)
}

// withLocklessRows adds to a page the singletons in its range that have no lock, because all their candidates have failed. So a
// page may be longer than its limit.
func withLocklessRows(page *api.Elections, states *electionStates) []api.Lock {
	rows := page.Elections
	for name, published := range states.byName {
		isSingleton := slices.ContainsFunc(published, func(p publishedState) bool { return p.PrefixLen == 0 && p.IsFailing() })
		isOnPage := name > page.After && (page.Next == "" || name <= page.Next) && strings.Contains(name, page.Find)
		if isSingleton && isOnPage && !slices.ContainsFunc(page.Elections, func(l api.Lock) bool { return l.Name == name }) {
			rows = append(rows, toAPILock(quorumlock.LockInfo{Name: name}, 0 /* firstWaiter */, 0 /* maxWaiters */))
		}
	}
	slices.SortFunc(rows, func(a, b api.Lock) int { return cmp.Compare(a.Name, b.Name) })
	return rows
}

// An electionFilter selects the rows of one page of elections. It must see the locks in name order.
type electionFilter struct {
	page        pageKey
	showsKeys   bool // of all spreads
	spreads     spreadIndex
	findSpreads func() spreadIndex
	hasScanned  bool // findSpreads has been called
}

func (f *electionFilter) matches(info *quorumlock.LockInfo) bool {
	if isSpread := f.spreads.add(info); isSpread {
		return true
	}
	if _, isKey := f.spreads.prefixOfKey(info); isKey {
		return !f.hidesKey(info)
	}
	if !isElection(info) {
		return false
	}
	if !f.showsKeys && f.needsScan(info.Name) {
		maps.Copy(f.spreads, f.findSpreads())
		f.hasScanned = true
		return !f.hidesKey(info)
	}
	return true
}

// hidesKey reports whether the lock is a key of a spread, and the search does not ask for particular keys.
func (f *electionFilter) hidesKey(info *quorumlock.LockInfo) bool {
	prefix, isKey := f.spreads.prefixOfKey(info)
	return isKey && !f.showsKeys && len(f.page.prefix) <= len(prefix)
}

// needsScan reports whether the lock could be a key of a spread whose shared lock the filter has not seen.
func (f *electionFilter) needsScan(name string) bool {
	isFast := strings.HasPrefix(name, quorumlock.FastPrefix) // a spread has no fast locks
	if f.hasScanned || isFast {
		return false
	}
	spreadMayBeOnEarlierPage := f.page.after != ""
	return spreadMayBeOnEarlierPage || maySortBeforeItsSpread(name)
}

// maySortBeforeItsSpread reports whether a name could be a key such as "t/#general", which sorts before "t/#spread". The prefix
// is unknown, so the key could begin at any character.
func maySortBeforeItsSpread(name string) bool {
	return strings.ContainsFunc(name, func(r rune) bool { return r <= rune(spread.LockSuffix[0]) })
}
