package local

import (
	"math"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// horizonElectionTimeouts is how far ahead, in election timeouts, the leader scans for expiring leases. A healthy
// process always has more time than that left, even on the shortest lease.
const horizonElectionTimeouts = 2

// An expiryLookahead makes most of the leader's periodic expiry checks cheap. Such a check (findExpired) normally scans
// the session registry. That takes a millisecond per thousand clients, and no Raft entry can be applied meanwhile. A
// less frequent lookahead scan finds the leases that would have expired at a later time, the horizon. Renewals only
// postpone an expiry, so if it finds none, the checks before the horizon skip the registry. Group.local.Mu guards the
// fields.
type expiryLookahead struct {
	noExpiryBefore time.Time // no lease expires before this time
	nextScan       time.Time // when the next lookahead scan is due
}

// isScanDueLocked reports whether an expiry check must scan the registry, and if so records the scan.
func (g *Group) isScanDueLocked(now time.Time, clients int) bool {
	electionTimeout := g.local.ElectionTimeout
	mayHaveExpired := !now.Add(CheckInterval(electionTimeout, 0)).Before(g.expiryLookahead.noExpiryBefore)
	if !mayHaveExpired || now.Sub(g.lastExpiryScan) < scanPause(electionTimeout, g.local.Scheduling, clients) {
		return false
	}
	g.lastExpiryScan = now
	return true
}

// scanPause returns the least time between two scans. A starved process delays the renewals of its clients, so the lookahead
// spares it no scan. With many clients in each slot, the scans would take a fifth of the CPU that it gets. A later expiry is
// always safe.
func scanPause(electionTimeout time.Duration, scheduling *proc.SchedulingMeter, clients int) time.Duration {
	if clients < protocol.CrowdSize {
		return 0
	}
	return min(scheduling.Slack(8 /* wakeups */), electionTimeout/2)
}

// maybeScanForUpcomingExpiries updates g.expiryLookahead if a lookahead scan is due. If a lease may expire before the
// horizon, it clears noExpiryBefore, so that every expiry check scans the registry.
func (g *Group) maybeScanForUpcomingExpiries() {
	localState := g.local
	var expiring []sessions.Expiry
	var horizon time.Time
	g.Machine.View(func(state lockfsm.View) {
		localState.Mu.Lock()
		defer localState.Mu.Unlock()
		now := localState.Clock.Now()
		if now.Before(g.expiryLookahead.nextScan) {
			return
		}
		horizon = now.Add(horizonElectionTimeouts * localState.ElectionTimeout)
		// Ask a shallow copy of the lease monitor which leases will have expired at the horizon. The copy only reads
		// the shared renewal times. Its stall threshold is infinite, so that it does not mistake the jump to the
		// horizon for a stall of this process.
		monitorCopy := g.leaseMonitor
		monitorCopy.Stall = math.MaxInt64
		expiring = monitorCopy.Look(horizon, state.Registry())
		g.expiryLookahead = expiryLookahead{noExpiryBefore: horizon, nextScan: horizon.Add(-localState.ElectionTimeout / 2)}
	})
	if f := localState.hooks.PostponeExpiring; f != nil && len(expiring) > 0 {
		expiring = f(expiring) // the hook may postpone some leases, and returns those that still expire
	}
	if len(expiring) > 0 {
		localState.Mu.Lock()
		defer localState.Mu.Unlock()
		g.expiryLookahead.noExpiryBefore = time.Time{}
	}
}

// addLeaseToLookaheadLocked accounts for a lease that the last lookahead scan did not see. The lease is 80% of the TTL
// (sessions.Lease), and counts from the last renewal of its process. The caller must hold the state machine's lock and
// g.local.Mu.
func (g *Group) addLeaseToLookaheadLocked(id sessions.ID) {
	registry := g.Machine.ViewLocked().Registry()
	ttl := time.Duration(0)
	if s := registry.Session(id); s != nil {
		ttl = s.TTL
	} else if p := registry.Process(id.Replica, id.Epoch); p != nil {
		ttl = p.TTL
	}
	renewed, _ := g.leaseMonitor.RenewedAt(id.Replica, id.Epoch)
	if end := renewed.Add(sessions.Lease(ttl)); end.Before(g.expiryLookahead.noExpiryBefore) {
		g.expiryLookahead.noExpiryBefore = end
	}
}
