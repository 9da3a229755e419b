package dashboard

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// This file finds the locks that the overview page shows: elections, spreads, and those that have waiters.

const (
	overviewRows = 6 // rows in each contention table of the overview page
	electionRows = 8 // rows in its tables of singletons and of spreads
	// maxIdleFastLocks is the size up to which the fast tier is scanned although nothing waits there. Unlike the scan of
	// the strict tier, that one reads every lock.
	maxIdleFastLocks = 10_000
)

// A surveyResult is what the overview page shows of one scan.
type surveyResult struct {
	api.Overview
	Waiters *waiterCounts `json:"-"` // nil unless the scan is complete
}

// waiterCounts accounts for every waiter that a scan has seen, so that the page's numbers agree with its tables.
type waiterCounts struct {
	Standbys       int // of elections and jobs
	Blocked        int // all other waiters
	ContendedLocks int // the locks that the blocked waiters wait for
}

func (c waiterCounts) Total() int { return c.Standbys + c.Blocked }

// emptySurvey returns a result without locks. partial is the reason to show, if any.
func emptySurvey(partial string) surveyResult {
	return surveyResult{Overview: api.Overview{Contended: []api.Lock{}, Blockers: []api.Blocker{}, Partial: partial}}
}

// survey scans the locks. slots are the partitions of the fast tier.
func (h *handler) survey(ctx context.Context, slots []api.Slot) (_ surveyResult, cost time.Duration) {
	s, start := newSurvey(), time.Now()
	s.knownSpreads = h.describeKnownSpreads(ctx)
	cost, err := h.scanForSurvey(ctx, slots, s)
	h.rememberSpreads("" /* prefix */, s.foundSpreads)
	if hasNewMembers := !s.knownSpreads.includes(s.foundSpreads); hasNewMembers && ctx.Err() == nil {
		// The scan has taken their keys for singletons. It has no order, so it may see a key before its spread.
		found := s.foundSpreads
		s = newSurvey()
		s.knownSpreads = found
		var secondCost time.Duration
		secondCost, err = h.scanForSurvey(ctx, slots, s)
		cost += secondCost
	}
	v := surveyResult{Overview: s.overview()}
	v.ScannedAt = start
	countCtx, cancel := context.WithTimeout(ctx, overviewQueryTimeout) // it waits for the slots' owners
	defer cancel()
	if countErr := h.countHeldKeys(countCtx, v.Spreads); countErr != nil {
		v.Spreads = nil // they would seem to run no key
		err = cmp.Or(err, countErr)
	}
	if err != nil {
		v.Partial = err.Error() // the reason why the result is incomplete
	} else {
		v.Waiters = new(s.waiters)
	}
	for _, locks := range [][]api.Lock{v.Elections, v.Spreads, v.Contended} {
		for i := range locks {
			locks[i].Stale = usesStaleReads(ctx)
		}
	}
	return v, cost
}

// scanForSurvey adds the locks of one scan to s. The cost omits the wait for the first fast lock, which lasts seconds if a
// slot's owner is dead: that is no load, and the singletons are about to move.
func (h *handler) scanForSurvey(ctx context.Context, slots []api.Slot, s *survey) (cost time.Duration, err error) {
	start := time.Now()
	release, err := h.acquireScanPermit(ctx)
	if err == nil {
		defer release()
		err = h.surveyStrictTier(ctx, s.add) // first, so that a dead owner cannot hide it
	}
	cost = time.Since(start)
	if err == nil {
		strictCost, firstLock := cost, sync.OnceValue(time.Now)
		err = h.surveyFastTier(ctx, slots, func(info *quorumlock.LockInfo) {
			cost = strictCost + time.Since(firstLock())
			s.add(info)
		})
	}
	return cost, err
}

// surveyStrictTier visits the strict locks that have waiters or a value, and perhaps others.
func (h *handler) surveyStrictTier(ctx context.Context, visit func(*quorumlock.LockInfo)) error {
	return h.scanStrictLocks(protocol.PreferNotable(ctx), "" /* prefix */, visit)
}

// surveyFastTier visits the fast locks, unless they are not worth a scan.
func (h *handler) surveyFastTier(ctx context.Context, slots []api.Slot, visit func(*quorumlock.LockInfo)) error {
	if locks, waits := countFast(slots); locks == 0 || skipsFastTier(locks, waits) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, overviewQueryTimeout) // a dead owner would delay the whole result
	defer cancel()
	return h.scanFastLocks(ctx, quorumlock.FastPrefix, visit)
}

// countFast returns the numbers of locks and waiters in the fast tier.
func countFast(slots []api.Slot) (locks, waits int) {
	for _, s := range slots {
		locks, waits = locks+s.Names, waits+s.Waits
	}
	return locks, waits
}

// skipsFastTier reports whether a fast tier of this size is not worth a scan. Without waiters, that could only find
// elections that have no candidate.
func skipsFastTier(locks, waits int) bool { return waits == 0 && locks > maxIdleFastLocks }

// A survey summarizes the locks of one scan.
type survey struct {
	elections     ranking
	electionCount int
	spreads       ranking
	spreadCount   int
	knownSpreads  spreadIndex // found before this scan; it recognizes the keys
	foundSpreads  spreadIndex // by this scan
	longest       ranking
	waiters       waiterCounts
	waits         map[string]int // by session
	blockers      map[string]*api.Blocker
}

func newSurvey() *survey {
	leaderlessFirst := func(l *quorumlock.LockInfo) int64 { return int64(min(len(l.Holders), 1)) }
	troubledFirst := func(l *quorumlock.LockInfo) int64 {
		if needsAttention(toAPISpread(l)) {
			return 0
		}
		return 1
	}
	return &survey{
		spreads:   ranking{limit: electionRows, key: troubledFirst},
		elections: ranking{limit: electionRows, key: leaderlessFirst},
		longest:   ranking{limit: overviewRows, key: sortKeys["wait"]},
		waits:     make(map[string]int), blockers: make(map[string]*api.Blocker),

		foundSpreads: make(spreadIndex),
	}
}

func (s *survey) add(info *quorumlock.LockInfo) {
	isSpread := s.foundSpreads.add(info)
	_, isKey := s.knownSpreads.prefixOfKey(info)
	if !isSpread && !isKey && isElection(info) { // it may also block a caller that is no candidate
		s.elections.add(info)
		s.electionCount++
	}
	switch {
	case isSpread:
		s.spreads.add(info)
		s.spreadCount++
		s.waiters.Standbys += len(info.Waiters)
	case isKey && !s.knownSpreads.blocksOutsider(info):
		s.waiters.Standbys += len(info.Waiters)
	case isContended(info):
		s.longest.add(info)
		for _, w := range info.Waiters {
			s.waits[w.Session.String()]++
		}
		addBlockers(s.blockers, info)
		s.waiters.Blocked += len(info.Waiters)
		s.waiters.ContendedLocks++
	default: // an election, a job, or a lock without waiters
		s.waiters.Standbys += len(info.Waiters)
	}
}

func (s *survey) overview() api.Overview {
	v := api.Overview{
		Elections: s.elections.toAPILocks(1 /* maxWaiters */), ElectionCount: s.electionCount,
		Contended: s.longest.toAPILocks(1 /* maxWaiters */), Blockers: []api.Blocker{},
		Spreads: s.spreads.toAPILocks(1 /* maxWaiters */), SpreadCount: s.spreadCount,
	}
	for i := range v.Spreads {
		v.Spreads[i].Spread = toAPISpread(&s.spreads.locks[i].info)
	}
	for _, b := range s.blockers {
		b.SessionWaits = s.waits[b.Session]
		v.Blockers = append(v.Blockers, *b)
	}
	slices.SortFunc(v.Blockers, func(a, b api.Blocker) int {
		return cmp.Or(cmp.Compare(b.Waiters, a.Waiters), a.Since.Compare(b.Since), cmp.Compare(a.Session, b.Session))
	})
	v.Blockers = v.Blockers[:min(len(v.Blockers), overviewRows)]
	return v
}

// addBlockers adds the waiters of a lock to the totals of each session that holds it.
func addBlockers(blockers map[string]*api.Blocker, info *quorumlock.LockInfo) {
	since := waitingSince(info)
	for i, h := range info.Holders {
		if slices.ContainsFunc(info.Holders[:i], func(other quorumlock.Holder) bool { return other.Session == h.Session }) {
			continue
		}
		id := h.Session.String()
		b := blockers[id]
		if b == nil {
			b = &api.Blocker{Session: id, Owner: h.Owner, Since: since}
			blockers[id] = b
		}
		b.Locks, b.Waiters = b.Locks+1, b.Waiters+len(info.Waiters)
		if since.Before(b.Since) {
			b.Since = since
		}
	}
}

// isElection reports whether the lock looks like an election, whose leader and candidates publish a value. Any holder may
// publish one too, so the waiters decide if there are any.
func isElection(info *quorumlock.LockInfo) bool {
	if isDeathRecord(info) || isHidden(info.Name, "" /* prefix */) {
		return false
	}
	if len(info.Waiters) > 0 {
		return slices.ContainsFunc(info.Waiters, func(w quorumlock.Waiter) bool { return w.Value != "" })
	}
	return slices.ContainsFunc(info.Holders, func(h quorumlock.Holder) bool { return h.Value != "" })
}

// isStandby reports whether the waiters of a lock only stand by to take over, as those of an election or a job do.
func isStandby(info *quorumlock.LockInfo) bool {
	onlyCandidatesWait := !slices.ContainsFunc(info.Waiters, func(w quorumlock.Waiter) bool { return w.Value == "" })
	return isElection(info) && onlyCandidatesWait || strings.HasSuffix(info.Name, cron.LockSuffix)
}

func isContended(info *quorumlock.LockInfo) bool { return len(info.Waiters) > 0 && !isStandby(info) }

// waitingSince returns the time at which the lock's oldest waiter started to wait.
func waitingSince(info *quorumlock.LockInfo) (since time.Time) {
	for _, w := range info.Waiters {
		if since.IsZero() || w.Since.Before(since) {
			since = w.Since
		}
	}
	return since
}
