package election

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

// nextDelay returns the jittered delay after a campaign or term that has lasted for elapsed.
func nextDelay(b *backoff.Exponential, failed bool, elapsed time.Duration) time.Duration {
	if !failed || elapsed > b.Max {
		b.Reset()
	}
	d := minBackoff
	if failed {
		d = b.Next()
	}
	return d/2 + rand.N(d) // 0.5 to 1.5 times d
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
