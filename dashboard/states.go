package dashboard

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/spread"
	"github.com/quorumlock/quorumlock/internal/work"
)

// This file derives the states of singletons and keys from their locks, and from what the processes publish with package work.

// maxConcurrentReads bounds the reads of one page that are under way. They share their round trips to the quorum.
const maxConcurrentReads = 32

// forEachConcurrently calls read for each index of a list of the given length, and returns the first error.
func forEachConcurrently(ctx context.Context, length int, read func(ctx context.Context, i int) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxConcurrentReads)
	for i := range length {
		group.Go(func() error { return read(ctx, i) })
	}
	return group.Wait()
}

// A publishedState is what one process says about a singleton or a key.
type publishedState struct {
	work.Election
	owner   string
	process uint64
}

func parseStates(lock *quorumlock.LockInfo) (states []publishedState) {
	for holder, e := range work.Values[work.Election](lock) {
		states = append(states, publishedState{Election: e, owner: holder.Owner, process: holder.Replica})
	}
	return states
}

// A knownSpread is a spread that has members.
type knownSpread struct {
	*api.Spread
	takesQuestions bool // false if all members run a release that publishes no states
}

func (s knownSpread) hasMember(session string) bool {
	return slices.ContainsFunc(s.Processes, func(p api.SpreadProcess) bool { return p.Session == session })
}

// electionStates holds what is known about some singletons and keys, apart from their own locks.
type electionStates struct {
	byName  map[string][]publishedState
	spreads []knownSpread // the longest prefix first
	stale   bool
}

// readStates reads the states of all names with a prefix. It takes time for those that fail, but not for the others.
func (h *handler) readStates(ctx context.Context, prefix string) (*electionStates, error) {
	s, err := h.readSpreads(ctx, func(of string) bool { return strings.HasPrefix(of, prefix) || strings.HasPrefix(prefix, of) })
	if err != nil {
		return nil, err
	}
	return s, h.scanKind(ctx, work.OfElection, prefix, func(name string, lock *quorumlock.LockInfo) { s.byName[name] = parseStates(lock) })
}

// readStatesOf is like readStates, for one name.
func (h *handler) readStatesOf(ctx context.Context, name string) (*electionStates, error) {
	s, err := h.readSpreads(ctx, func(of string) bool { return strings.HasPrefix(name, of) })
	if err != nil {
		return nil, err
	}
	lock, err := h.describeKind(ctx, work.OfElection, name)
	s.byName[name] = parseStates(&lock)
	return s, err
}

// readSpreads returns states that have only the spreads with the wanted prefixes.
func (h *handler) readSpreads(ctx context.Context, isWanted func(prefix string) bool) (*electionStates, error) {
	takesQuestions, err := h.listSpreads(ctx)
	if err != nil {
		return nil, err
	}
	prefixes := slices.DeleteFunc(slices.Sorted(maps.Keys(takesQuestions)), func(prefix string) bool { return !isWanted(prefix) })
	slices.Reverse(prefixes)
	spreads := make([]knownSpread, len(prefixes))
	err = forEachConcurrently(ctx, len(prefixes), func(ctx context.Context, i int) error {
		lock, err := h.node.Describe(ctx, prefixes[i]+spread.LockSuffix)
		spreads[i] = knownSpread{toAPISpread(&lock), takesQuestions[prefixes[i]]}
		return err
	})
	spreads = slices.DeleteFunc(spreads, func(s knownSpread) bool { return s.Spread == nil })
	return &electionStates{byName: make(map[string][]publishedState), spreads: spreads, stale: usesStaleReads(ctx)}, err
}

// listSpreads returns the prefixes of the spreads that it can find without reading their keys: those whose members
// publish states, and those of the last scan.
func (h *handler) listSpreads(ctx context.Context) (takesQuestions map[string]bool, err error) {
	takesQuestions = make(map[string]bool)
	if last := h.lastSpreadScan.Load(); last != nil {
		for _, prefix := range last.index {
			takesQuestions[prefix] = false
		}
	}
	err = h.scanKind(ctx, work.OfSpread, "" /* prefix */, func(prefix string, _ *quorumlock.LockInfo) { takesQuestions[prefix] = true })
	return takesQuestions, err
}

// scanKind visits the locks of package work for the names with a prefix.
func (h *handler) scanKind(ctx context.Context, kind work.Kind, prefix string, visit func(name string, lock *quorumlock.LockInfo)) error {
	if len(kind.Lock(prefix)) > quorumlock.MaxNameLen {
		return nil
	}
	// List keeps an index for a while. A watch would pass over all the keys of a spread each time.
	for lock, err := range h.node.List(ctx, kind.Lock(prefix)) {
		if err != nil {
			return err
		}
		name, _ := kind.Cut(lock.Name)
		visit(name, &lock)
	}
	return nil
}

// describeKind reads the lock of package work for one name. A name can be too long to have such a lock.
func (h *handler) describeKind(ctx context.Context, kind work.Kind, name string) (quorumlock.LockInfo, error) {
	if len(kind.Lock(name)) > quorumlock.MaxNameLen {
		return quorumlock.LockInfo{}, nil
	}
	return h.node.Describe(ctx, kind.Lock(name))
}

// spreadOf returns the spread that a lock is a key of. That is certain only if a member holds the lock.
func (s *electionStates) spreadOf(lock *api.Lock) (found knownSpread, isHeldByMember bool) {
	states := s.byName[lock.Name]
	for _, candidate := range s.spreads {
		key, isUnderPrefix := strings.CutPrefix(lock.Name, candidate.Prefix)
		switch {
		case !isUnderPrefix || strings.HasSuffix(key, spread.LockSuffix):
		case len(lock.Holders) > 0 && candidate.hasMember(lock.Holders[0].Session):
			return candidate, true
		case slices.Contains(candidate.LeaderlessKeys, key) && len(lock.Holders) == 0,
			slices.ContainsFunc(states, func(p publishedState) bool { return p.PrefixLen == len(candidate.Prefix) }):
			found = candidate
		}
	}
	return found, false
}

// describe returns the state of the singleton or the key that has a lock.
func (s *electionStates) describe(lock *api.Lock) api.Election {
	e := api.Election{Stale: s.stale, Name: lock.Name}
	states := s.byName[lock.Name]
	owner, isHeldByMember := s.spreadOf(lock)
	if owner.Spread != nil {
		e.Spread = owner.Prefix
	}
	var holder *api.Holder
	if len(lock.Holders) > 0 && !lock.Holders[0].Released {
		holder = &lock.Holders[0]
		e.Owner, e.Session, e.Token, e.RunningSince = holder.Owner, holder.Session, holder.Token, holder.AcquiredAt
	}
	isOfHolder := func(p publishedState) bool { return holder != nil && p.process == holder.Replica && !p.IsUnhealthy }
	if isHeldByMember { // the failures of a key stay behind when it moves
		states = slices.DeleteFunc(slices.Clone(states), func(p publishedState) bool { return !isOfHolder(p) })
	}
	addFailures(&e, states)
	for _, p := range states {
		if at := cron.Time(p.ProgressAt); at.After(e.LastProgress) {
			e.LastProgress = at
		}
		if isOfHolder(p) {
			e.Load = p.Load / time.Hour.Seconds()
		}
	}
	failsHere := func(p publishedState) bool {
		return p.IsFailing() && !p.IsUnhealthy && (holder == nil || isOfHolder(p))
	}
	switch {
	case slices.ContainsFunc(states, failsHere) && e.Deaths > 0:
		e.State = api.StateBackingOff
	case slices.ContainsFunc(states, failsHere):
		e.State = api.StateFailing
	case isHeldByMember && len(states) == 0 && slices.Contains(owner.FailingKeys, lock.Name[len(owner.Prefix):]):
		e.State = api.StateFailing // its member may not publish states
	case holder != nil && owner.Spread != nil && !isHeldByMember:
		e.State, e.Problem = api.StateNoLeader, "something outside the spread holds its lock"
	case holder != nil:
		e.State = api.StateRunning
	case len(states) > 0 || owner.Spread != nil || lock.WaiterCount > 0 || !lock.DelayedUntil.IsZero():
		e.State = api.StateNoLeader
	default:
		e.State = api.StateUnknown
	}
	e.Owner = cmp.Or(e.Owner, e.FailedOn)
	return e
}

// addFailures sums up the failures of all processes, since a singleton that fails goes from one to the next.
func addFailures(e *api.Election, states []publishedState) {
	var latest int64
	for _, p := range states {
		if !p.IsFailing() {
			continue
		}
		e.Attempts += p.Attempts
		e.FailingSince = earliest(e.FailingSince, cron.Time(p.Since))
		if retry := cron.Time(p.RetryAt); retry.After(time.Now()) {
			e.NextRetry = earliest(e.NextRetry, retry)
		}
		if p.FailedAt >= latest {
			latest = p.FailedAt
			e.Problem, e.Error, e.FailedOn, e.Deaths = p.Problem, p.Error, p.owner, p.Deaths
		}
	}
}

// earliest returns the earlier of two times, where the zero time means none.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// addTo sets the field Election of those rows that are singletons or keys.
func (s *electionStates) addTo(rows []api.Lock) {
	for i := range rows {
		row := &rows[i]
		owner, _ := s.spreadOf(row)
		hasCandidate := row.Standby && !strings.HasSuffix(row.Name, cron.LockSuffix)
		if row.Spread == nil && row.Mode != "shared" && (hasCandidate || owner.Spread != nil || len(s.byName[row.Name]) > 0) {
			row.Election = new(s.describe(row))
		}
	}
}

// needsLeader reports whether a state shows work that should run, but does not.
func needsLeader(state string) bool { return state != api.StateRunning && state != api.StateUnknown }
