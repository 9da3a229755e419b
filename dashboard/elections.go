package dashboard

import (
	"context"
	"maps"
	"net/http"
	"strconv"
	"strings"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/pkg/spread"
)

// loadElections lists the locks that are used for leader election. It recognizes them by the value, such as an address,
// that the holder (the leader) or a waiter (a candidate) publishes. An election without values is indistinguishable
// from any other lock, so it appears only with the "all" parameter.
//
// A spread has one row. Its keys appear only with "all", or with a prefix that is longer than the spread's.
func (h *handler) loadElections(ctx context.Context, r *http.Request) (any, error) {
	prefix, after, limit, err := parsePaging(r, "prefix")
	if err != nil {
		return nil, err
	}
	v := api.Elections{Stale: usesStaleReads(ctx), Prefix: prefix, All: r.URL.Query().Get("all") != "", Limit: limit, After: after}
	key := pageKey{prefix: prefix, filter: "elections " + strconv.FormatBool(v.All), after: after, limit: limit}
	filter := electionFilter{
		page:        key,
		spreads:     make(spreadIndex),
		findSpreads: func() spreadIndex { return h.findSpreads(ctx, key) },
	}
	summaries := make(map[string]*api.Spread) // by the name of the shared lock
	v.Elections, v.Previous, v.Next, err = h.listByName(ctx, key, func(info *quorumlock.LockInfo) bool {
		if s := toAPISpread(info); s != nil {
			summaries[info.Name] = s
		}
		return v.All || filter.matches(info)
	})
	if err != nil {
		return nil, err
	}
	for i, row := range v.Elections {
		v.Elections[i].Spread = summaries[row.Name]
	}
	return v, h.countHeldKeys(ctx, v.Elections)
}

// An electionFilter selects the rows of one page of elections. It must see the locks in name order.
type electionFilter struct {
	page        pageKey
	spreads     spreadIndex
	findSpreads func() spreadIndex // nil once it has been called
}

func (f *electionFilter) matches(info *quorumlock.LockInfo) bool {
	if f.spreads.add(info) {
		return true
	}
	if !isElection(info) || f.hidesKey(info) {
		return false
	}
	if f.findSpreads == nil || !f.mayHaveMissedSpread(info.Name) {
		return true
	}
	maps.Copy(f.spreads, f.findSpreads())
	f.findSpreads = nil
	return !f.hidesKey(info)
}

// hidesKey reports whether the lock is a key of a spread, and the search does not ask for particular keys.
func (f *electionFilter) hidesKey(info *quorumlock.LockInfo) bool {
	prefix, isKey := f.spreads.prefixOfKey(info)
	return isKey && len(f.page.prefix) <= len(prefix)
}

// mayHaveMissedSpread reports whether the name could be a key of a spread whose shared lock the filter has not seen. That
// lock may be on an earlier page. It may also be still to come, since a key such as "#general" sorts ahead of it.
func (f *electionFilter) mayHaveMissedSpread(name string) bool {
	if strings.HasPrefix(name, quorumlock.FastPrefix) { // a spread is replicated
		return false
	}
	sortsAhead := func(r rune) bool { return r <= rune(spread.LockSuffix[0]) }
	return f.page.after != "" || strings.ContainsFunc(name, sortsAhead)
}
