package local

import (
	"math"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// horizonElections is how far ahead, in election timeouts, the leader scans for expiring leases. A healthy process
// renews even the shortest lease earlier than that before its expiry.
const horizonElections = 2

// A lookahead lets the leader skip most scans of the session registry, which stall the log for a millisecond per
// thousand clients. Renewals only postpone an expiry, so if no lease has expired at the horizon, none expires before
// it. Env.Mu guards the fields.
type lookahead struct {
	noExpiryBefore time.Time // no lease expires before this time
	nextScan       time.Time // when the next lookahead scan is due
}

// maybeScanAhead checks whether any lease expires before the horizon, if such a scan is due.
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
		horizon = now.Add(horizonElections * ls.ElectionTimeout)
		future := g.monitor // a shallow copy, which only reads the shared renewal times
		future.Stall = math.MaxInt64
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
