package replica

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

// maxLocateBackoff bounds the backoff while no member that answers knows a missing address.
const maxLocateBackoff = 30 * time.Second

// locateMembers greets the other members after an addition, until each member has a known address. Addresses travel in
// greetings and not in the log, so a replica that Introduce missed would otherwise wait for its next connection, which a
// stable cluster never makes. It returns when the replica is closed.
func (r *Replica) locateMembers() {
	retry := backoff.Exponential{Min: 2 * r.electionTimeout, Max: maxLocateBackoff}
	for delay := r.electionTimeout; ; {
		var timer <-chan time.Time
		if located, complete := r.registry.locatedMembers(); !complete {
			r.handshake(context.Background(), located)
			timer = time.After(delay)
			delay = retry.Next()
		}
		select {
		case <-r.registry.memberAdded:
			delay = r.electionTimeout
			retry.Reset()
		case <-timer:
		case <-r.closing:
			return
		}
	}
}
