package quorumlock

import (
	"errors"
	"maps"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/topk"
)

// stats count. A nil one counts nothing, so that who is to be counted need not ask.
// All is guarded by n.mu, which is held wherever there is something to count: it
// takes no lock of its own, and no memory for each call.
type stats struct {
	Stats
	node    *holder
	entry   time.Duration // when the entry came whose effects are performed
	busiest topk.Counter
}

// ownStats returns the counters without those of links and of the fast tier. The first call starts the counting.
func (n *holder) ownStats() Stats {
	var applies Histogram
	for _, g := range n.groups {
		addHistogram(&applies, g.fsm.applies(n.clk.Now))
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stats == nil {
		n.beginStatsLocked()
	}
	s := n.stats.Stats
	s.Refusals, s.Lost = maps.Clone(s.Refusals), maps.Clone(s.Lost)
	s.Applies = applies
	s.Lingering, s.Regrants = n.kept.n, n.kept.regrantsLocked()-n.kept.before
	s.Grants += s.Regrants
	for _, g := range n.groups {
		s.Unsent += g.proposer.acquiring()
		s.UnderWay += len(g.proposer.sent)
	}
	s.Quotas = n.quotas.inUse(n.accountsLocked)
	for _, c := range n.stats.busiest.List() {
		s.Busiest = append(s.Busiest, NameCount(c))
	}
	return s
}

// accountsLocked yields what each session has used of the quotas.
func (n *holder) accountsLocked(yield func(account) bool) {
	for _, s := range n.sessions {
		if !yield(s.quota) {
			return
		}
	}
}

// isCounting reports whether anybody has asked for stats.
func (n *holder) isCounting() bool { return n.counting.Load() }

// beginStatsLocked begins to count. n.mu is held.
func (n *holder) beginStatsLocked() {
	now := n.clk.Now()
	n.stats = &stats{Stats: Stats{Since: now.Round(0)}, node: n}
	n.kept.before = n.kept.regrantsLocked()
	n.counting.Store(true)
	n.stats.Refusals = map[Refusal]uint64{RefusalHeld: 0, RefusalQueueFull: 0, RefusalMode: 0, RefusalPermits: 0,
		RefusalBusy: 0, RefusalQuota: 0, RefusalDenied: 0, RefusalGaveUp: 0, RefusalSession: 0}
	n.stats.Lost = map[Loss]uint64{LossExpired: 0, LossClosed: 0, LossMaxHold: 0, LossRevoked: 0, LossNode: 0}
	for _, g := range n.groups {
		for _, p := range g.sessions {
			for h := range p.claims.all() {
				if h.inQueue() {
					n.stats.Waiting++
				}
			}
		}
	}
}

// asked returns when an acquire is asked for, if that is counted. It is called before
// n.mu is taken: to read the clock takes as long as all else that is counted of it.
func (n *holder) asked() (at time.Duration) {
	if n.counting.Load() {
		at = n.age()
	}
	return at
}

// entered notes the time of an entry, once for all its effects.
func (s *stats) entered() {
	if s != nil {
		s.entry = s.node.age()
	}
}

// asked notes an acquire.
func (s *stats) asked(r *request) {
	switch {
	case s == nil:
	case len(r.names) == 0:
		s.busiest.Add(r.name)
	default:
		for _, name := range r.names {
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
		observeTime(&s.Waits, s.entry-c.at)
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
		observeTime(&s.Holds, s.entry-c.at)
	}
}

func (s *stats) refused(why Refusal) {
	if s != nil {
		s.Refusals[why]++
	}
}

// passedOnLocked counts renewals of clients that this replica puts into the log.
func (n *holder) passedOnLocked(renewals int) {
	if n.stats != nil {
		n.stats.PassedOn += uint64(renewals)
	}
}

func (s *stats) lost(why error) {
	if s == nil {
		return
	}
	label := LossNode
	switch {
	case errors.Is(why, ErrMaxHold):
		label = LossMaxHold
	case errors.Is(why, ErrRevoked):
		label = LossRevoked
	case errors.Is(why, ErrSessionExpired):
		label = LossExpired
	case errors.Is(why, ErrSessionClosed):
		label = LossClosed
	}
	s.Lost[label]++
}

// settled notes that a batch was applied.
func (s *stats) settled(b *batch) {
	if s != nil && b != nil && b.counted {
		observeTime(&s.Proposals, s.entry-b.made)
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
		observe(&s.Batches, uint64(len(b.commands)))
	}
}

// refusalOf names a refusal.
func refusalOf(c lockfsm.Cause) Refusal {
	switch c {
	case lockfsm.CauseHeld:
		return RefusalHeld
	case lockfsm.CauseQueueFull:
		return RefusalQueueFull
	case lockfsm.CauseMode, lockfsm.CauseLimit:
		return RefusalMode
	case lockfsm.CausePermits:
		return RefusalPermits
	default:
		return RefusalSession
	}
}

// unlinked notes that a link broke.
func (n *holder) unlinked() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stats != nil {
		n.stats.LinksBroken++
	}
}

// logSynced is called by the log, which waits for it.
func (n *holder) logSynced(d time.Duration) {
	if n.counting.Load() {
		n.mu.Lock()
		defer n.mu.Unlock()
		observeTime(&n.stats.Syncs, d)
	}
}
