package session

import (
	"errors"
	"maps"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/histogram"
	"github.com/quorumlock/quorumlock/internal/pkg/topk"
	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/locktype"
)

// stats collects the counters and histograms of a Manager. Its methods do nothing on a nil receiver, so callers need
// not check whether statistics are enabled. Manager.Mu guards it and is already held wherever an event occurs, so
// recording takes no extra lock and does not allocate per call.
type stats struct {
	locktype.Stats
	manager   *Manager
	entryTime time.Duration // arrival time of the log entry whose effects are being applied
	busiest   topk.Counter
}

// statsLocked returns the statistics that count the session's requests, or nil.
func (s *Session) statsLocked() *stats {
	if s.isInternal {
		return nil
	}
	return s.manager.stats
}

// recordEntry records when a log entry arrived, so that the clock is read once for all its effects (results).
func (s *stats) recordEntry() {
	if s != nil {
		s.entryTime = s.manager.Uptime()
	}
}

// recordAcquire counts an acquire toward the busiest lock names.
func (s *stats) recordAcquire(r *AcquireArgs) {
	switch {
	case s == nil:
	case len(r.Names) == 0:
		s.busiest.Add(r.Name)
	default:
		for _, name := range r.Names {
			s.busiest.Add(name)
		}
	}
}

// recordQueued counts a waiter. It must be called before the request enters the lock's queue.
func (s *stats) recordQueued(req *lockRequest) {
	if s != nil && !req.inQueue() {
		s.Waiting++
	}
}

// recordDequeued stops counting a waiter. It must be called before the request leaves the lock's queue.
func (s *stats) recordDequeued(req *lockRequest) {
	if s != nil && req.inQueue() {
		s.Waiting--
	}
}

// recordGrant counts a grant and records its wait time. It must be called before the acquiring caller is woken.
func (s *stats) recordGrant(req *lockRequest) {
	if s == nil {
		return
	}
	s.Grants++
	if req.waitOrHoldStart != 0 { // 0 if the request was made before statistics were enabled
		histogram.ObserveTime(&s.Waits, s.entryTime-req.waitOrHoldStart)
	}
	req.waitOrHoldStart = s.entryTime
}

// recordDone records how long a lock was held. It must be called before the request is removed.
func (s *stats) recordDone(req *lockRequest) {
	if s == nil {
		return
	}
	s.recordDequeued(req)
	if req.wasGranted() && req.waitOrHoldStart != 0 {
		histogram.ObserveTime(&s.Holds, s.entryTime-req.waitOrHoldStart)
	}
}

// recordRefusal counts an acquire that ended without a grant, for any reason.
func (s *stats) recordRefusal(cause locktype.Refusal) {
	if s != nil {
		s.Refusals[cause]++
	}
}

func (s *stats) recordLoss(cause error) {
	if s == nil {
		return
	}
	label := locktype.LossNode // the default: this node was closed or has failed
	switch {
	case errors.Is(cause, errs.ErrMaxHold):
		label = locktype.LossMaxHold
	case errors.Is(cause, errs.ErrRevoked):
		label = locktype.LossRevoked
	case errors.Is(cause, errs.ErrSessionExpired):
		label = locktype.LossExpired
	case errors.Is(cause, errs.ErrSessionClosed):
		label = locktype.LossClosed
	}
	s.Lost[label]++
}

// recordBatchApplied records the latency of an applied batch.
func (s *stats) recordBatchApplied(b *batch) {
	if s != nil && b != nil && b.counted {
		histogram.ObserveTime(&s.Proposals, s.entryTime-b.createdAt)
	}
}

func (s *stats) recordLateRenewal() {
	if s != nil {
		s.LateRenewals++
	}
}

func (s *stats) recordSessionEnd(cause lockfsm.Cause) {
	if s != nil && cause == lockfsm.CauseExpired {
		s.Expiries++
	}
}

func (s *stats) recordLeader(previous, current uint64) {
	if s != nil && current != 0 && current != previous {
		s.LeaderChanges++
	}
}

// recordBatch records the size of a new batch.
func (s *stats) recordBatch(b *batch) {
	if s != nil {
		b.counted = true
		histogram.Observe(&s.Batches, uint64(len(b.commands)))
	}
}

// Stats returns the manager's statistics, without those of client connections and of the fast tier, whose unreplicated
// locks have their own managers. The first call enables collection.
func (m *Manager) Stats() locktype.Stats {
	var applies locktype.Histogram
	for _, g := range m.groups {
		histogram.Add(&applies, g.Machine.ApplyTimes(m.Clock.Now))
	}
	m.Mu.Lock()
	defer m.Mu.Unlock()
	if m.stats == nil {
		m.enableStatsLocked()
	}
	s := m.stats.Stats
	s.Refusals, s.Lost = maps.Clone(s.Refusals), maps.Clone(s.Lost)
	s.Applies = applies
	// A lingering lock stays cached in this process after its release. A regrant is a hit in that cache.
	s.Lingering, s.Regrants = m.cache.n, m.cache.hitsLocked()-m.cache.hitsBeforeStats
	s.Grants += s.Regrants
	for _, g := range m.groups {
		s.Unsent += g.proposer.queuedAcquires()
		s.UnderWay += len(g.proposer.inFlight) // batches sent but not yet applied
	}
	s.Quotas = m.quotas.Usage(m.accountsLocked)
	for _, c := range m.stats.busiest.List() {
		s.Busiest = append(s.Busiest, locktype.NameCount(c))
	}
	return s
}

// accountsLocked yields the quota usage of each session.
func (m *Manager) accountsLocked(yield func(quota.Account) bool) {
	for _, s := range m.sessions {
		if !yield(s.quota) {
			return
		}
	}
}

// StatsEnabled reports whether statistics are enabled.
func (m *Manager) StatsEnabled() bool { return m.statsEnabled.Load() }

// enableStatsLocked starts collecting statistics. The caller must hold Manager.Mu.
func (m *Manager) enableStatsLocked() {
	now := m.Clock.Now()
	m.stats = &stats{Stats: locktype.Stats{Since: now.Round(0)}, manager: m}
	m.cache.hitsBeforeStats = m.cache.hitsLocked()
	m.statsEnabled.Store(true)
	// RefusalBusy counts the acquires shed in an overload, and RefusalGaveUp those whose ctx ended.
	m.stats.Refusals = map[locktype.Refusal]uint64{
		locktype.RefusalHeld: 0, locktype.RefusalQueueFull: 0, locktype.RefusalMode: 0, locktype.RefusalPermits: 0,
		locktype.RefusalBusy: 0, locktype.RefusalQuota: 0, locktype.RefusalDenied: 0, locktype.RefusalGaveUp: 0, locktype.RefusalSession: 0,
	}
	m.stats.Lost = map[locktype.Loss]uint64{
		locktype.LossExpired: 0, locktype.LossClosed: 0, locktype.LossMaxHold: 0, locktype.LossRevoked: 0, locktype.LossNode: 0,
	}
	for _, g := range m.groups {
		for _, gs := range g.sessions {
			for req := range gs.requests.all() {
				if req.inQueue() {
					m.stats.Waiting++
				}
			}
		}
	}
}

// requestTime returns the timestamp for a new lock request, or 0 if statistics are disabled. It is called before
// Manager.Mu is taken, since reading the clock costs as much as all other accounting for the request.
func (m *Manager) requestTime() (at time.Duration) {
	if m.statsEnabled.Load() {
		at = m.Uptime()
	}
	return at
}

// CountForwardedRenewalsLocked counts client renewals that this replica passes on to the Raft log.
func (m *Manager) CountForwardedRenewalsLocked(renewals int) {
	if m.stats != nil {
		m.stats.PassedOn += uint64(renewals)
	}
}

// refusalOf maps the cause of a rejection to its label in the statistics.
func refusalOf(c lockfsm.Cause) locktype.Refusal {
	switch c {
	case lockfsm.CauseHeld:
		return locktype.RefusalHeld
	case lockfsm.CauseQueueFull:
		return locktype.RefusalQueueFull
	case lockfsm.CauseModeConflict, lockfsm.CauseLimitMismatch:
		return locktype.RefusalMode
	case lockfsm.CauseInvalidPermits:
		return locktype.RefusalPermits
	default:
		return locktype.RefusalSession // any other cause means that the session has ended
	}
}

// CountBrokenLink counts a broken connection between a client and a replica.
func (m *Manager) CountBrokenLink() {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	if m.stats != nil {
		m.stats.LinksBroken++
	}
}

// RecordLogSync records the duration of a log sync. It runs on the goroutine that writes the log, so it must be quick.
func (m *Manager) RecordLogSync(d time.Duration) {
	if m.statsEnabled.Load() {
		m.Mu.Lock()
		defer m.Mu.Unlock()
		histogram.ObserveTime(&m.stats.Syncs, d)
	}
}
