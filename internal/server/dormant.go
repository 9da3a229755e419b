package server

import (
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// maxDormancy is for how many election timeouts a linked client may send no renewal. It closes a link that it has not used
// for two limits.FastIdleElections, so by then it is frozen or cut off.
const maxDormancy = 3 * limits.FastIdleElections

// A reprieve is the time for which a dormant client has been spared.
type reprieve struct {
	renewal uint64        // its last one
	since   time.Duration // as Env.Age counts; 0 if it was never spared
}

// SpareDormant postpones the expiry of dormant clients of a slot, and returns the rest of those whose lease ends soon. Those are linked, and hold and
// wait for nothing, so nobody waits for them either. A later expiry is always safe.
func (srv *Slot) SpareDormant(ending []sessions.Expiry) []sessions.Expiry {
	g := srv.groups[0]
	return slices.DeleteFunc(ending, func(e sessions.Expiry) (spared bool) {
		if g.HasClaims(e.Replica, e.Epoch) {
			return false
		}
		g.Machine.View(func(state lockfsm.View) {
			srv.Mu.Lock()
			defer srv.Mu.Unlock()
			s, p := srv.served[e.Replica], state.Registry().Process(e.Replica, e.Epoch)
			if spared = s != nil && p != nil && s.spareLocked(p.Renewal); spared {
				g.PostponeExpiryLocked(p)
			}
		})
		return spared
	})
}

// spareLocked reports whether the client may go on without a renewal after this one.
func (s *served) spareLocked(renewal uint64) bool {
	now := s.srv.Age()
	if s.reprieve.since == 0 || s.reprieve.renewal != renewal {
		s.reprieve = reprieve{renewal: renewal, since: now}
	}
	return s.hello.Dormancy && now-s.reprieve.since <= maxDormancy*s.srv.ElectionTimeout
}
