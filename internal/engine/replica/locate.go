package replica

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

// maxLocatePause bounds the backoff while no member that answers knows a missing address.
const maxLocatePause = 30 * time.Second

// locateMembers greets the other members after an addition, until each member has a known address. Addresses travel in
// greetings and not in the log, so a replica that Introduce missed would otherwise wait for its next connection, which a
// stable cluster never makes. It returns when the replica is closed.
func (r *Replica) locateMembers() {
	retry := backoff.Exponential{Min: 2 * r.try, Max: maxLocatePause}
	for pause := r.try; ; {
		var again <-chan time.Time
		if located, complete := r.where.located(); !complete {
			r.greet(context.Background(), located)
			again = time.After(pause)
			pause = retry.Next()
		}
		select {
		case <-r.where.added:
			pause = r.try
			retry.Reset()
		case <-again:
		case <-r.closing:
			return
		}
	}
}
