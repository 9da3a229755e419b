package dashboard

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// This file finds the application's work that fails, in whichever process.

// failingRows is the number of rows in each of the first page's tables of failing work.
const failingRows = 5

// loadFailing lists the singletons and keys that do not run.
func (h *handler) loadFailing(ctx context.Context, r *http.Request) (any, error) {
	prefix, after, limit, err := parsePaging(r, "prefix")
	find, findErr := findParam(r)
	if err := cmp.Or(err, findErr); err != nil {
		return nil, err
	}
	states, err := h.readStates(ctx, prefix)
	if err != nil {
		return nil, err
	}
	singletons, keys, unlisted, err := h.listFailing(ctx, states, prefix)
	if err != nil {
		return nil, err
	}
	all := slices.DeleteFunc(slices.Concat(singletons, keys), func(e api.Election) bool {
		return !strings.Contains(e.Name, find) && !strings.Contains(e.Owner, find) && !strings.Contains(e.Error, find)
	})
	slices.SortFunc(all, compareElections)
	v := api.FailingElections{Stale: states.stale, Prefix: prefix, Find: find, Limit: limit, After: after, Total: len(all), Unlisted: unlisted}
	rows, previous, next := cutPage(all, limit, func(e api.Election) (string, bool) { return e.Name, e.Name > after })
	v.Elections, v.Previous, v.Next = append([]api.Election{}, rows...), previous, next
	return v, h.addLocks(ctx, states, v.Elections)
}

// listFailing returns the singletons and keys with a prefix that do not run, each by name. It reads no lock of a key, since there may
// be thousands: addLocks completes the rows to show. unlisted counts the keys that no process names.
func (h *handler) listFailing(ctx context.Context, states *electionStates, prefix string) (singletons, keys []api.Election, unlisted int, err error) {
	keysByName := make(map[string]api.Election)
	namedKeys := make(map[string]int) // by the prefix of their spread
	for name, published := range states.byName {
		at := slices.IndexFunc(published, func(p publishedState) bool { return p.IsFailing() })
		if at < 0 {
			continue
		}
		if prefixLen := published[at].PrefixLen; prefixLen > 0 && prefixLen < len(name) {
			keysByName[name] = states.describe(&api.Lock{Name: name})
			namedKeys[name[:prefixLen]]++
		} else {
			singletons = append(singletons, api.Election{Name: name})
		}
	}
	for _, s := range states.spreads {
		for _, key := range slices.Concat(s.FailingKeys, s.LeaderlessKeys) {
			if name := s.Prefix + key; keysByName[name].Name == "" && strings.HasPrefix(name, prefix) {
				keysByName[name] = api.Election{Name: name}
				namedKeys[s.Prefix]++
			}
		}
		if strings.HasPrefix(s.Prefix, prefix) {
			unlisted += max(s.Failing+s.Leaderless-namedKeys[s.Prefix], 0)
		}
	}
	// A singleton may run in one process after it has failed in another.
	if err := h.addLocks(ctx, states, singletons); err != nil {
		return nil, nil, 0, err
	}
	singletons = slices.DeleteFunc(singletons, func(e api.Election) bool { return !needsLeader(e.State) })
	slices.SortFunc(singletons, compareElections)
	return singletons, slices.SortedFunc(maps.Values(keysByName), compareElections), unlisted, nil
}

func compareElections(a, b api.Election) int { return cmp.Compare(a.Name, b.Name) }

// addLocks completes rows from their locks.
func (h *handler) addLocks(ctx context.Context, states *electionStates, rows []api.Election) error {
	return forEachConcurrently(ctx, len(rows), func(ctx context.Context, i int) error {
		info, err := h.node.Describe(ctx, rows[i].Name)
		if err == nil {
			rows[i] = states.describe(new(toAPILock(info, 0 /* firstWaiter */, 0 /* maxWaiters */)))
		}
		return err
	})
}

// sumUpFailing returns the first page's summary, or nil if nothing fails. The states are nil after an error.
func (h *handler) sumUpFailing(ctx context.Context) (*api.Failing, *electionStates) {
	ctx, cancel := context.WithTimeout(ctx, overviewQueryTimeout)
	defer cancel()
	var v api.Failing
	states, err := h.readStates(ctx, "" /* prefix */)
	if err == nil {
		v.Elections, v.ElectionCount, err = h.firstFailing(ctx, states)
	}
	if err != nil {
		states = nil
	}
	var jobsErr error
	v.Jobs, v.JobCount, jobsErr = h.firstTroubledJobs(ctx)
	if err = cmp.Or(err, jobsErr); err != nil {
		v.Error = err.Error()
	} else if v.ElectionCount+v.JobCount == 0 {
		return nil, states
	}
	return &v, states
}

func (h *handler) firstFailing(ctx context.Context, states *electionStates) (first []api.Election, count int, err error) {
	singletons, keys, unlisted, err := h.listFailing(ctx, states, "" /* prefix */)
	if err != nil {
		return nil, 0, err
	}
	all := slices.Concat(singletons, keys)
	first = all[:min(len(all), failingRows)]
	if err := h.addLocks(ctx, states, first); err != nil {
		return nil, 0, err
	}
	return first, len(all) + unlisted, nil
}
