package local

import (
	"math"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// horizonElectionTimeouts is how far ahead, in election timeouts, the leader scans for expiring leases. A healthy process
// always has more time than that left, even on the shortest lease.
const horizonElectionTimeouts = 2

// A lookahead lets the leader skip most scans of the session registry, each of which keeps entries from being applied
// for a millisecond per thousand clients. The leader scans as if it were a later time, the horizon. Renewals only
// postpone an expiry, so if that scan finds no expired lease, none expires before the horizon. Env.Mu guards the
// fields.
type lookahead struct {
	noExpiryBefore time.Time // no lease expires before this time
	nextScan       time.Time // when the next lookahead scan is due
}

// maybeScanAhead updates g.lookahead if a scan is due. If a lease may expire before the horizon, the regular scans are
// not skipped.
func (g *Group) maybeScanAhead() {
	ls := g.local
	var expiring []sessions.Expiry
	var horizon time.Time
	g.Machine.View(func(state lockfsm.View) {
		ls.Mu.Lock()
		defer ls.Mu.Unlock()
		now := ls.Clock.Now()
		if now.Before(g.lookahead.nextScan) {
			return
		}
		horizon = now.Add(horizonElectionTimeouts * ls.ElectionTimeout)
		future := g.monitor          // a shallow copy, which only reads the shared renewal times
		future.Stall = math.MaxInt64 // the jump to the horizon must not look like a stall of this process
		expiring = future.Look(horizon, state.Registry())
		g.lookahead = lookahead{noExpiryBefore: horizon, nextScan: horizon.Add(-ls.ElectionTimeout / 2)}
	})
	if f := ls.hooks.PostponeExpiring; f != nil && len(expiring) > 0 {
		expiring = f(expiring)
	}
	if len(expiring) > 0 {
		ls.Mu.Lock()
		defer ls.Mu.Unlock()
		g.lookahead.noExpiryBefore = time.Time{}
	}
}

// trackNewLeaseLocked accounts for a lease that the last lookahead scan did not see. The lease counts from the last
// renewal of its process. The caller must hold the state machine's lock and Env.Mu.
func (g *Group) trackNewLeaseLocked(id sessions.ID) {
	registry := g.Machine.ViewLocked().Registry()
	ttl := time.Duration(0)
	if s := registry.Session(id); s != nil {
		ttl = s.TTL
	} else if p := registry.Process(id.Replica, id.Epoch); p != nil {
		ttl = p.TTL
	}
	renewed, _ := g.monitor.RenewedAt(id.Replica, id.Epoch)
	if end := renewed.Add(sessions.Lease(ttl)); end.Before(g.lookahead.noExpiryBefore) {
		g.lookahead.noExpiryBefore = end
	}
}
