package election

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

// nextDelay returns the jittered delay after a campaign or term that has lasted for elapsed. It never exceeds b.Max.
func nextDelay(b *backoff.Exponential, failed bool, elapsed time.Duration) time.Duration {
	if !failed || elapsed > b.Max {
		b.Reset()
	}
	d := minBackoff
	if failed {
		d = b.Next()
	}
	shortest, longest := d/2, d+min(d/2, b.Max-d)
	return shortest + rand.N(longest-shortest)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
