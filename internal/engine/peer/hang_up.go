package peer

import (
	"context"
	"errors"
	"sync"
	"syscall"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

// A hangUpWatch notices when the last connection for messages with a replica ends, whichever end has dialed it. A Stream
// does not count, since its owner may not be reading.
type hangUpWatch struct {
	onHangUp func(replica uint64) // may be nil

	mu   sync.Mutex
	open map[uint64]int // by replica
}

func (w *hangUpWatch) opened(replica uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.open[replica]++
}

func (w *hangUpWatch) ended(replica uint64) {
	w.mu.Lock()
	w.open[replica]--
	wasLast := w.open[replica] == 0
	if wasLast {
		delete(w.open, replica)
	}
	w.mu.Unlock()
	if wasLast && w.onHangUp != nil {
		w.onHangUp(replica)
	}
}

// Refuses reports whether the port of a replica refuses connections. That is no proof that its process has ended, since
// a firewall refuses too. A process that is ending may close its listener last, so Refuses repeats a dial that fails
// in another way, until ctx ends.
func (t *Transport) Refuses(ctx context.Context, replica uint64, addr string) bool {
	pauses := backoff.Exponential{Min: time.Millisecond, Max: maxLinkBackoff}
	for {
		c, err := t.dial(ctx, replica, addr) // not Dial, whose connection would end in another hang-up
		switch {
		case err == nil:
			c.Close()
			return false
		case errors.Is(err, syscall.ECONNREFUSED):
			return true
		case IsRejected(err):
			return false
		}
		select {
		case <-time.After(pauses.Next()):
		case <-ctx.Done():
			return false
		case <-t.ctx.Done():
			return false
		}
	}
}
