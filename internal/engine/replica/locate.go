package replica

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

// maxLocateBackoff bounds the backoff while no reachable member knows a missing address.
const maxLocateBackoff = 30 * time.Second

// locateMembers runs until the replica is closed. After a member is added, it shakes hands with the other members until
// every member's address is known. Addresses are gossiped in handshakes and are not in the log. Replica.AnnounceAddress
// gossips a new member's address only once. A replica that missed it would otherwise wait for its next new connection,
// which a stable cluster never makes.
func (r *Replica) locateMembers() {
	retry := backoff.Exponential{Min: 2 * r.electionTimeout, Max: maxLocateBackoff}
	for delay := r.electionTimeout; ; {
		var timer <-chan time.Time
		if located, complete := r.registry.membersWithAddress(); !complete {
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
