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

// stats count. A nil one counts nothing, so that who is to be counted need not ask.
// All is guarded by Env.Mu, which is held wherever there is something to count: it
// takes no lock of its own, and no memory for each call.
type stats struct {
	locktype.Stats
	node    *Manager
	entry   time.Duration // when the entry came whose effects are performed
	busiest topk.Counter
}

// entered notes the time of an entry, once for all its effects.
func (s *stats) entered() {
	if s != nil {
		s.entry = s.node.Age()
	}
}

// asked notes an acquire.
func (s *stats) asked(r *AcquireArgs) {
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

func (s *stats) queued(c *claim) {
	if s != nil && !c.inQueue() {
		s.Waiting++
	}
}

// leavesQueue is called before a claim is in the queue no more.
func (s *stats) leavesQueue(c *claim) {
	if s != nil && c.inQueue() {
		s.Waiting--
	}
}

// granted is called before the grant is told.
func (s *stats) granted(c *claim) {
	if s == nil {
		return
	}
	s.Grants++
	if c.at != 0 {
		histogram.ObserveTime(&s.Waits, s.entry-c.at)
	}
	c.at = s.entry
}

// forgotten is called before a claim is forgotten.
func (s *stats) forgotten(c *claim) {
	if s == nil {
		return
	}
	s.leavesQueue(c)
	if c.granted() && c.at != 0 {
		histogram.ObserveTime(&s.Holds, s.entry-c.at)
	}
}

func (s *stats) refused(why locktype.Refusal) {
	if s != nil {
		s.Refusals[why]++
	}
}

func (s *stats) lost(why error) {
	if s == nil {
		return
	}
	label := locktype.LossNode
	switch {
	case errors.Is(why, errs.ErrMaxHold):
		label = locktype.LossMaxHold
	case errors.Is(why, errs.ErrRevoked):
		label = locktype.LossRevoked
	case errors.Is(why, errs.ErrSessionExpired):
		label = locktype.LossExpired
	case errors.Is(why, errs.ErrSessionClosed):
		label = locktype.LossClosed
	}
	s.Lost[label]++
}

// settled notes that a batch was applied.
func (s *stats) settled(b *batch) {
	if s != nil && b != nil && b.counted {
		histogram.ObserveTime(&s.Proposals, s.entry-b.made)
	}
}

func (s *stats) lateRenewal() {
	if s != nil {
		s.LateRenewals++
	}
}

func (s *stats) ended(why lockfsm.Cause) {
	if s != nil && why == lockfsm.CauseExpired {
		s.Expiries++
	}
}

func (s *stats) led(former, now uint64) {
	if s != nil && now != 0 && now != former {
		s.LeaderChanges++
	}
}

// made notes a batch.
func (s *stats) made(b *batch) {
	if s != nil {
		b.counted = true
		histogram.Observe(&s.Batches, uint64(len(b.commands)))
	}
}

// Stats returns the counters without those of links and of the fast tier. The first call starts the counting.
func (hr *Manager) Stats() locktype.Stats {
	var applies locktype.Histogram
	for _, g := range hr.groups {
		histogram.Add(&applies, g.Machine.ApplyTimes(hr.Clock.Now))
	}
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	if hr.stats == nil {
		hr.beginStatsLocked()
	}
	s := hr.stats.Stats
	s.Refusals, s.Lost = maps.Clone(s.Refusals), maps.Clone(s.Lost)
	s.Applies = applies
	s.Lingering, s.Regrants = hr.kept.n, hr.kept.regrantsLocked()-hr.kept.before
	s.Grants += s.Regrants
	for _, g := range hr.groups {
		s.Unsent += g.proposer.acquiring()
		s.UnderWay += len(g.proposer.sent)
	}
	s.Quotas = hr.quotas.Usage(hr.accountsLocked)
	for _, c := range hr.stats.busiest.List() {
		s.Busiest = append(s.Busiest, locktype.NameCount(c))
	}
	return s
}

// accountsLocked yields what each session has used of the quotas.
func (hr *Manager) accountsLocked(yield func(quota.Account) bool) {
	for _, s := range hr.sessions {
		if !yield(s.quota) {
			return
		}
	}
}

// IsCounting reports whether anybody has asked for stats.
func (hr *Manager) IsCounting() bool { return hr.counting.Load() }

// beginStatsLocked begins to count. Env.Mu is held.
func (hr *Manager) beginStatsLocked() {
	now := hr.Clock.Now()
	hr.stats = &stats{Stats: locktype.Stats{Since: now.Round(0)}, node: hr}
	hr.kept.before = hr.kept.regrantsLocked()
	hr.counting.Store(true)
	hr.stats.Refusals = map[locktype.Refusal]uint64{
		locktype.RefusalHeld: 0, locktype.RefusalQueueFull: 0, locktype.RefusalMode: 0, locktype.RefusalPermits: 0,
		locktype.RefusalBusy: 0, locktype.RefusalQuota: 0, locktype.RefusalDenied: 0, locktype.RefusalGaveUp: 0, locktype.RefusalSession: 0,
	}
	hr.stats.Lost = map[locktype.Loss]uint64{
		locktype.LossExpired: 0, locktype.LossClosed: 0, locktype.LossMaxHold: 0, locktype.LossRevoked: 0, locktype.LossNode: 0,
	}
	for _, g := range hr.groups {
		for _, p := range g.sessions {
			for h := range p.claims.all() {
				if h.inQueue() {
					hr.stats.Waiting++
				}
			}
		}
	}
}

// asked returns when an acquire is asked for, if that is counted. It is called before
// Env.Mu is taken: to read the clock takes as long as all else that is counted of it.
func (hr *Manager) asked() (at time.Duration) {
	if hr.counting.Load() {
		at = hr.Age()
	}
	return at
}

// CountRenewalsLocked counts renewals of clients that this replica puts into the log.
func (hr *Manager) CountRenewalsLocked(renewals int) {
	if hr.stats != nil {
		hr.stats.PassedOn += uint64(renewals)
	}
}

// refusalOf names a refusal.
func refusalOf(c lockfsm.Cause) locktype.Refusal {
	switch c {
	case lockfsm.CauseHeld:
		return locktype.RefusalHeld
	case lockfsm.CauseQueueFull:
		return locktype.RefusalQueueFull
	case lockfsm.CauseMode, lockfsm.CauseLimit:
		return locktype.RefusalMode
	case lockfsm.CausePermits:
		return locktype.RefusalPermits
	default:
		return locktype.RefusalSession
	}
}

// CountBrokenLink notes that a link broke.
func (hr *Manager) CountBrokenLink() {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	if hr.stats != nil {
		hr.stats.LinksBroken++
	}
}

// CountSync is called by the log, which waits for it.
func (hr *Manager) CountSync(d time.Duration) {
	if hr.counting.Load() {
		hr.Mu.Lock()
		defer hr.Mu.Unlock()
		histogram.ObserveTime(&hr.stats.Syncs, d)
	}
}
