package session

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A renewalTracker tracks the renewals that keep all sessions of this process alive in one Raft group. Each renewal has
// a sequence number. The tracker records the time just before each is sent, since a session's local lease (the time for
// which this process may use its locks) counts from then.
//
// A local lease counts from lastAckedSendTime. The round trips and delays only decide when to renew, and when to hold work back.
type renewalTracker struct {
	last              uint64         // number of the last renewal created
	sent              []renewal      // unacknowledged renewals, oldest first; at most maxUnackedRenewals
	acked             uint64         // number of the last renewal acknowledged
	lastAckedSendTime time.Duration  // send time of the last acknowledged renewal
	nextAck           proc.Broadcast // notified of each acknowledgement

	// A renewal that was sent before this time does not extend the local leases. Extending them loops over all
	// sessions, so it must not happen too often.
	skipSentBefore time.Duration

	roundTrips [2]time.Duration // of the last two acknowledged renewals, less the time that a replica may hold them back
	dueAt      atomic.Int64     // from when an unacknowledged renewal is no longer held back, or 0; read without Manager.Mu
}

type renewal struct {
	number uint64
	at     time.Duration // time just before sending, by Manager.LeaseClock
	delay  time.Duration // how long a replica may hold it back, to propose it together with others
}

// maxUnackedRenewals bounds renewalTracker.sent. The acknowledgement of an older renewal is ignored.
const maxUnackedRenewals = 256

// add returns the number of a renewal that is about to be sent. A replica may hold it back for delay.
func (t *renewalTracker) add(now, delay time.Duration) uint64 {
	if len(t.sent) == maxUnackedRenewals {
		t.sent = slices.Delete(t.sent, 0, 1)
	}
	t.last++
	t.sent = append(t.sent, renewal{t.last, now, delay})
	t.updateDue()
	return t.last
}

// ack records that the renewal with the given number was applied. It returns false if the number is stale or unknown.
func (t *renewalTracker) ack(number uint64, now time.Duration) bool {
	i := slices.IndexFunc(t.sent, func(r renewal) bool { return r.number == number })
	if i < 0 {
		return false
	}
	t.acked, t.lastAckedSendTime = number, t.sent[i].at
	t.roundTrips = [2]time.Duration{now - t.sent[i].at - t.sent[i].delay, t.roundTrips[0]}
	t.sent = slices.Delete(t.sent, 0, i+1)
	t.updateDue()
	t.nextAck.Notify()
	return true
}

func (t *renewalTracker) updateDue() {
	var first time.Duration
	for _, r := range t.sent {
		if due := max(r.at+r.delay, 1); first == 0 || due < first {
			first = due
		}
	}
	t.dueAt.Store(int64(first))
}

// roundTrip returns the shorter round trip of the last two renewals. One slow renewal may have met a stall or an election.
func (t *renewalTracker) roundTrip() time.Duration {
	return max(min(t.roundTrips[0], t.roundTrips[1]), 0)
}

// ackRenewalLocked records that a renewal was applied. It returns false if the number is stale or unknown.
func (g *Group) ackRenewalLocked(number uint64) bool {
	m := g.manager
	now := m.LeaseClock()
	if !g.renewals.ack(number, now) {
		return false
	}
	took := now - g.renewals.lastAckedSendTime
	heldBack := took - g.renewals.roundTrips[0]
	m.Load.recordRenewal(took, heldBack)
	return true
}

// renewLoop sends a renewal to each group that no batch of commands has renewed recently. These renewals bypass the
// batches, so a backlog does not delay them.
func (m *Manager) renewLoop() {
	for {
		wait, due := m.nextRenewals()
		if len(due) == 1 && len(m.groups) == 1 { // renew inline: no other group can become due, and a new goroutine may wait for a CPU
			due[0].renew()
			due = nil
		}
		for _, g := range due {
			m.Goroutines.Go(g.renew)
		}
		if wait < 0 { // no session: nothing to renew
			select {
			case <-m.renewWake:
			case <-m.Ctx.Done():
				return
			}
		} else if !m.Sleep(wait, m.renewWake) {
			return
		}
	}
}

// nextRenewals returns the groups in which a renewal is due, and the time until the next one, which is negative if
// there is none.
func (m *Manager) nextRenewals() (wait time.Duration, due []*Group) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	wait = -1
	for _, g := range m.groups {
		if g.pendingRenewal != nil {
			continue // renew signals renewWake when it finishes
		}
		shortest := g.shortestTTLLocked()
		if shortest == 0 {
			continue
		}
		left := g.renewals.lastAckedSendTime + m.Load.renewInterval(shortest, g.renewals.roundTrip()) - m.LeaseClock()
		patience := m.Load.renewalPatience(shortest)
		if sent := g.renewals.sent; len(sent) > 0 && patience > 0 {
			left = max(left, sent[len(sent)-1].at+patience-m.LeaseClock())
		}
		if m.backend.ReconnectedSince(g.renewals.lastAckedSendTime) {
			left = 0
		}
		switch {
		case left <= 0:
			g.pendingRenewal = g.renewals.nextAck.Wait()
			due = append(due, g)
		case wait < 0 || left < wait:
			wait = left
		}
	}
	return wait, due
}

// shortestTTLLocked returns the shortest TTL among this process's open sessions in the group, or 0. In a client (a
// process without a replica), processTTL counts too, so that the cluster does not forget the client. The lease policy
// may shorten the result. The caller must hold Manager.Mu.
func (g *Group) shortestTTLLocked() (shortest time.Duration) {
	shortest = g.manager.processTTL
	for _, gs := range g.sessions {
		needsRenewals := gs.state == sessionOpen || gs.deferredEnd != nil
		if gs.openedInGroup && needsRenewals && (shortest == 0 || gs.ttl < shortest) {
			shortest = gs.ttl
		}
	}
	return g.manager.leasePolicy.renewalTTLLocked(shortest)
}

// RenewEarly proposes one renewal, at most four times per election timeout. It does not wait for earlier ones, so a slow log
// takes one round trip off the local lease instead of two. It takes no lock.
func (g *Group) RenewEarly() {
	m := g.manager
	now, next := m.Uptime(), g.nextEarlyRenewal.Load()
	if now < time.Duration(next) || !g.nextEarlyRenewal.CompareAndSwap(next, int64(now+m.ElectionTimeout/4)) {
		return
	}
	go func() {
		if m.TrackGoroutine() {
			defer m.Goroutines.Done()
			g.proposeRenewal(g.attemptContext())
		}
	}()
}

// proposeRenewal makes one attempt to renew.
func (g *Group) proposeRenewal(attempt context.Context) {
	incarnation, k := g.nextRenewal()
	g.manager.backend.Propose(attempt, g.Index, g.manager.encode(wire.OldestVersion, wire.Entry{Replica: incarnation.Replica, Epoch: incarnation.Epoch, Renewal: k}))
}

// renew proposes renewals until one is acknowledged.
func (g *Group) renew() {
	_ = g.proposeUntilApplied(g.pendingRenewal, g.manager.sending.nonBatchBackoff, g.renewalPatience, g.proposeRenewal)
	g.manager.Mu.Lock()
	defer g.manager.Mu.Unlock()
	g.pendingRenewal = nil
	proc.Signal(g.manager.renewWake)
}

// renewalPatience returns how long a renewal may go unanswered before it is repeated, or 0 if there is no overload.
func (g *Group) renewalPatience() time.Duration {
	m := g.manager
	switch {
	case !m.Load.IsOverloaded():
		return 0
	case !m.backend.InContact(g.Index): // the election needs the processor, and its end causes a retransmission
		return m.Load.batchPatience()
	}
	return m.Load.renewalPatience(g.Lease().ShortestTTL)
}

// nextRenewal returns the ID of this incarnation (run of the process) and the number for a renewal that is about to be
// sent. It records the current time as the send time. The leader counts from when it applies the renewal, which is
// always later.
func (g *Group) nextRenewal() (incarnation sessions.ID, k uint64) {
	g.manager.Mu.Lock()
	defer g.manager.Mu.Unlock()
	return g.manager.self, g.renewals.add(g.manager.LeaseClock(), g.manager.renewalDelay)
}

// nextRenewalLocked is like nextRenewal, for the renewal that a batch carries.
func (g *Group) nextRenewalLocked() uint64 {
	return g.renewals.add(g.manager.LeaseClock(), 0 /* delay */)
}

// A Lease describes the local lease of a process in a group. Its times are readings of Manager.LeaseClock.
type Lease struct {
	Renewed     time.Duration // when the last acknowledged renewal was sent; 0 if there is none
	Acked       bool          // this incarnation has seen a renewal applied
	ShortestTTL time.Duration // shortest TTL of the process and its sessions
	Expiry      time.Duration // when the local lease for ShortestTTL ends without another renewal
}

// Lease returns the current local lease.
func (g *Group) Lease() Lease {
	g.manager.Mu.Lock()
	defer g.manager.Mu.Unlock()
	renewals, ttl := &g.renewals, g.shortestTTLLocked()
	return Lease{Renewed: renewals.lastAckedSendTime, Acked: renewals.acked != 0, ShortestTTL: ttl, Expiry: renewals.lastAckedSendTime + g.manager.leasePolicy.leaseLengthLocked(ttl)}
}
