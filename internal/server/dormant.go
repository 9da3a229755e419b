package server

import (
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// maxDormantElectionTimeouts limits how long a client may stay dormant (see dormancy), in election timeouts. A healthy
// client checks once per idle timeout whether its connection was used, so it closes an unused one within two idle
// timeouts. A client that is still dormant after three is frozen or partitioned.
const maxDormantElectionTimeouts = 3 * limits.SlotIdleElectionTimeouts

// A dormancy records when the server began to postpone a client's expiry. A client is dormant if it is connected to a
// slot (a shard of the in-memory fast tier), but holds no lock, waits for none, and sends no lease renewals.
type dormancy struct {
	renewal uint64        // the number of the client's last renewal
	since   time.Duration // the uptime at the first postponement after that renewal; 0 if there was none
}

// PostponeDormantExpiry takes the clients whose lease expires soon, postpones the expiry of the dormant ones, and
// returns the rest. A dormant client blocks no other client, and a later expiry is always safe.
func (sl *Slot) PostponeDormantExpiry(expiring []sessions.Expiry) []sessions.Expiry {
	g := sl.groups[slotGroup]
	return slices.DeleteFunc(expiring, func(e sessions.Expiry) (postponed bool) {
		client := e.Replica // clients and replicas share one ID space
		if g.HoldsOrAwaitsLock(client, e.Epoch) {
			return false
		}
		g.Machine.View(func(state lockfsm.View) {
			sl.Mu.Lock()
			defer sl.Mu.Unlock()
			cc, record := sl.conns[client], state.Registry().Process(client, e.Epoch)
			if postponed = cc != nil && record != nil && cc.trackDormancyLocked(record.Renewal); postponed {
				g.PostponeExpiryLocked(record)
			}
		})
		return postponed
	})
}

// trackDormancyLocked starts a new dormancy if the client has none, or has renewed since it began. It reports whether
// the client's expiry may be postponed. renewal is the number of its last renewal. The caller must hold the Slot's Mu.
func (cc *clientConn) trackDormancyLocked(renewal uint64) (mayPostpone bool) {
	now := cc.srv.Uptime()
	if cc.dormancy.since == 0 || cc.dormancy.renewal != renewal {
		cc.dormancy = dormancy{renewal: renewal, since: now}
	}
	return cc.hello.WantsDormancy && now-cc.dormancy.since <= maxDormantElectionTimeouts*cc.srv.ElectionTimeout
}
