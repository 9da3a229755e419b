package local

import (
	"math"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// horizonElections is how many election timeouts ahead the leader looks for leases that end. No renewal of a healthy process
// is that close to the end of the shortest lease.
const horizonElections = 2

// A lookAhead spares the leader most scans of the registry, which take a millisecond for a thousand clients and stall the
// log meanwhile. Renewals only postpone an expiry, so if none is due at the horizon, none is due before. Env.Mu guards it.
type lookAhead struct {
	calm time.Time // no lease ends before
	next time.Time // when to look ahead again
}

// lookAhead finds out whether any lease ends before the horizon, if that is due.
func (g *Group) lookAhead() {
	ls := g.local
	var ending []sessions.Expiry
	var horizon time.Time
	g.Machine.View(func(state lockfsm.View) {
		ls.Mu.Lock()
		defer ls.Mu.Unlock()
		now := ls.Clock.Now()
		if now.Before(g.ahead.next) {
			return
		}
		horizon = now.Add(horizonElections * ls.ElectionTimeout)
		future := g.monitor // whose notes it only reads
		future.Stall = math.MaxInt64
		ending = future.Look(horizon, state.Registry())
		g.ahead = lookAhead{calm: horizon, next: horizon.Add(-ls.ElectionTimeout / 2)}
	})
	if f := ls.hooks.Spare; f != nil && len(ending) > 0 {
		ending = f(ending)
	}
	if len(ending) > 0 {
		ls.Mu.Lock()
		defer ls.Mu.Unlock()
		g.ahead.calm = time.Time{}
	}
}

// leaseBeginsLocked notes a lease that the last look ahead has not seen. It counts from the last renewal of its process.
func (g *Group) leaseBeginsLocked(id sessions.ID) {
	registry := g.Machine.ViewLocked().Registry()
	ttl := time.Duration(0)
	if s := registry.Session(id); s != nil {
		ttl = s.TTL
	} else if p := registry.Process(id.Replica, id.Epoch); p != nil {
		ttl = p.TTL
	}
	renewed, _ := g.monitor.RenewedAt(id.Replica, id.Epoch)
	if end := renewed.Add(sessions.Lease(ttl)); end.Before(g.ahead.calm) {
		g.ahead.calm = end
	}
}
